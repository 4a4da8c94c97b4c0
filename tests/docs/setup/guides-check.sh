# A repository with a wrong rule, and a scripted model.
export CORTEX_RESIDENT=off CORTEX_EMBEDDER_KIND=none
create_shop
commit_wrong_rule
start_checking_model 8485

cortex() {
  case $* in
    "check --yes") { command cortex "$@" || true; } | tee /dev/stderr | grep 'CLAUDE.md:5 says: tax of 19%' ;;
    review*) command cortex "$@" | grep 'Fix CLAUDE.md:5' ;;
    *) command cortex "$@" ;;
  esac
}
