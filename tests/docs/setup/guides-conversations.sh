git init -q
write_earlier_conversation

before_block() {
  if [[ $1 == *"--type cortex.turn"* ]]; then
    [[ $(cortex search refunds --type cortex.turn) == *"Round refunds up"* ]]
  fi
}
