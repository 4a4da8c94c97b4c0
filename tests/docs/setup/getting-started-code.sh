create_shop
mkdir "$HOME/.claude"

cortex() {
  case $* in
    "install --code") run_at_terminal '\n\n' "$@" && grep -q PostToolUse "$HOME/.claude/settings.json" ;;
    *) command cortex "$@" ;;
  esac
}

before_block() {
  case "$1" in *"--state stale"*) sed -i 's/1\.2/1.25/' billing.py ;; esac
}
