git init -q
git remote add origin https://example.org/acme/shop.git
printf '# Rules\n\nRun the linter before each commit.\n' > AGENTS.md
mkdir docs old-notes
printf '# Nightly export\n\nReconnect to the database after each batch.\n' > docs/lessons.md
for number in 1 2 3 4 5 6; do echo "Draft $number is frozen." > "old-notes/$number.md"; done
git add .
write_earlier_conversation

# Run `cortex install` at a terminal, and press Enter at its questions.
cortex() {
  if [[ $* != install ]]; then
    command cortex "$@"
    return
  fi
  printf '\n\n' | python -c 'import os, pty, sys
sys.exit(os.waitstatus_to_exitcode(pty.spawn([sys.executable, "-m", "cortex", "install"])))'
}

before_block() {
  if [[ $1 == *"how are refunds rounded"* ]]; then
    [[ $(eval "$1") == *"Round refunds up"* ]]
    event="{\"session_id\":\"new\",\"cwd\":\"$PWD\",\"prompt\":\"Fix how we round refunds for a customer\"}"
    [[ $(cortex hook claude-code UserPromptSubmit --keep-conversations <<<"$event") == *'1 turn] '*"Round refunds up"* ]]
  fi
}
