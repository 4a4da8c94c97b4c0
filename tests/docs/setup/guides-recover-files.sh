create_shop

# Lose an uncommitted edit before each example, as the page describes.
before_block() {
  case "$1" in
    *"restore billing.py"$'\n'* | *"restore . --dry-run"*)
      echo "# draft $RANDOM" >>billing.py
      cortex vfs history billing.py >/dev/null
      git reset -q --hard
      ;;
    *"--source hotfix"*)
      git worktree add -q ../hotfix
      echo "LIMIT = 5" >../hotfix/limits.py
      cortex vfs history --tree hotfix >/dev/null
      git worktree remove --force ../hotfix
      wait_until cortex vfs restore --source hotfix --dry-run
      ;;
    *"--containing"*)
      echo "# hunter2" >>cart.py
      cortex vfs history cart.py >/dev/null
      git checkout -q cart.py
      ;;
  esac
}
