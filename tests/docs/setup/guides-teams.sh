# The server, each person and the CI job have a HOME. The server runs in the background, and on loopback only.
top=$HOME
export CORTEX_RESIDENT=off CORTEX_EMBEDDER_KIND=none GIT_CONFIG_GLOBAL=$top/.gitconfig

become() {
  export HOME=$top/$1
  mkdir -p "$HOME/shop"
  cd "$HOME/shop"
}

create_shop
git clone -q --bare . "$top/acme/shop.git"
for person in ana ben cy "the ci job"; do
  git clone -q "$top/acme/shop.git" "$top/$person/shop"
done
start_checking_model 8485

# Run the command that `people add` printed for a person.
connect() (
  become "$1"
  $(cat "$top/$1.command") --yes "${@:2}"
)

# Run a command, and fail unless its output has the text $1.
expect() {
  command cortex "${@:2}" | tee -a /dev/stderr | grep -c "$1" >/dev/null
}

cortex() {
  case "${HOME##*/}: $*" in
    *": serve"*)
      env cortex serve &
      wait_for_listener $!
      ;;
    *": people add"*)
      command cortex "$@" | tee -a /dev/stderr | grep '^cortex connect' >"$top/$3.command"
      [ "$3" != cy ] || connect cy
      ;;
    *ctx_YOUR_KEY*)
      connect ana "${@:5}"
      connect ben "${@:5}"
      ;;
    *": key create"*) command cortex "$@" | grep '^ctx_' >"$top/checker.key" ;;
    *": check"*)
      CORTEX_KEY=$(cat "$top/checker.key") command cortex "$@"
      (export CORTEX_URL= CORTEX_KEY= && become cy && expect 'sum of the prices' recall)
      ;;
    *": review ITEM"*)
      item=$(command cortex review --kind unconfirmed --limit 20 | grep -Eo 'unconfirmed-[0-9a-f-]+')
      command cortex review "$item" "${@:3}"
      ;;
    *": activity"*) wait_until sh -c "cortex $* | grep -w cy" && command cortex "$@" ;;
    "cy: recall") expect 'are deleted' "$@" ;;
    "ben: recall") expect 'included from acme/handbook' "$@" && expect 'are compressed' "$@" ;;
    *": people remove"*) expect 'Revoked 1 API key' "$@" ;;
    *) command cortex "$@" ;;
  esac
}

# The first line of a block names the person who runs it.
before_block() {
  [[ $1 =~ ^#\ ([A-Za-z ]+) ]]
  become "${BASH_REMATCH[1],,}"
}
