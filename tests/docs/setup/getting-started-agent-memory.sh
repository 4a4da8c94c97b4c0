git init -q
git remote add origin https://example.org/acme/shop.git
printf '# Rules\n\nRun the linter before each commit.\n' > AGENTS.md
mkdir docs old-notes
printf '# Nightly export\n\nReconnect to the database after each batch.\n' > docs/lessons.md
for number in 1 2 3 4 5 6; do echo "Draft $number is frozen." > "old-notes/$number.md"; done
git add .
write_earlier_conversation

cortex() {
  case $* in
    install) run_at_terminal '\n\n' install ;;
    *) command cortex "$@" ;;
  esac
}

before_block() {
  if [[ $1 == *"how are refunds rounded"* ]]; then
    event="{\"session_id\":\"new\",\"cwd\":\"$PWD\",\"prompt\":\"Fix how we round refunds for a customer\"}"
    cortex hook claude-code UserPromptSubmit --keep-conversations <<<"$event" | print_hook_context
  fi
}
