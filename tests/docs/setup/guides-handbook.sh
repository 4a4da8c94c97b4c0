# Two teams each run a server on loopback. Ben has connected his clone to the first.
top=$HOME
export CORTEX_RESIDENT=off CORTEX_EMBEDDER_KIND=none GIT_CONFIG_GLOBAL=$top/.gitconfig

become() {
  export HOME=$top/$1
  mkdir -p "$HOME/acme/shop"
  cd "$HOME/acme/shop"
}

create_shop
git clone -q --bare . "$top/acme/shop.git"
become "the bank"
cortex init
cortex serve --port 8485 &
wait_for_listener $!
become "the operator"
cortex key create --name ben --scopes write | grep '^ctx_' >"$top/ben.key"
cortex serve &
wait_for_listener $!
git clone -q "$top/acme/shop.git" "$top/ben/acme/shop"
become ben
cortex connect http://127.0.0.1:8484 --key "$(cat "$top/ben.key")" --yes
cortex store "Orders ship on Monday"

cortex() {
  case $* in
    "key create"*) command cortex "$@" | grep '^ctx_' >"$top/$4.key" ;;
    *ctx_BANK_KEY*) command cortex "${@/ctx_BANK_KEY/$(cat "$top/acme.key")}" ;;
    "project include"*subscribed:*)
      command cortex "$@"
      (become ben && command cortex recall | grep 'never logged')
      ;;
    *) command cortex "$@" ;;
  esac
}

# The first line of a block names the person who runs it.
before_block() {
  [[ $1 =~ ^#\ ([A-Za-z ]+) ]]
  become "${BASH_REMATCH[1],,}"
}
