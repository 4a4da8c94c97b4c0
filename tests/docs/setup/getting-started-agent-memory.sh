git init -q
git remote add origin https://example.org/acme/shop.git
printf '# Rules\n\nRun the linter before each commit.\n' > AGENTS.md
write_earlier_conversation

before_block() {
  if [[ $1 == *"how are refunds rounded"* ]]; then
    [[ $(eval "$1") == *"Round refunds up"* ]]
    event="{\"session_id\":\"new\",\"cwd\":\"$PWD\",\"prompt\":\"Fix how we round refunds for a customer\"}"
    [[ $(cortex hook claude-code UserPromptSubmit --keep-conversations <<<"$event") == *'1 turn] '*"Round refunds up"* ]]
  fi
}
