# Four people have connected their clones to a server on loopback. Ana's API key has the scope admin.
top=$HOME
export CORTEX_RESIDENT=off CORTEX_EMBEDDER_KIND=none GIT_CONFIG_GLOBAL=$top/.gitconfig

become() {
  export HOME=$top/$1
  mkdir -p "$HOME/acme/shop"
  cd "$HOME/acme/shop"
}

create_shop
git clone -q --bare . "$top/acme/shop.git"
become operator
cortex key create --name ana --scopes admin | grep '^ctx_' >"$top/ana.key"
for name in ben cy dee ci; do
  cortex key create --name $name --scopes write | grep '^ctx_' >"$top/$name.key"
done
cortex serve &
wait_for_listener $!
for person in ana ben cy dee; do
  git clone -q "$top/acme/shop.git" "$top/$person/acme/shop"
  become $person
  cortex connect http://127.0.0.1:8484 --key "$(cat "$top/$person.key")" --yes
done

cortex() {
  case $* in
    "activity --fact"*) wait_until sh -c "cortex $* | grep -w cy" && command cortex "$@" ;;
    recall) command cortex "$@" | grep -E 'are deleted|after two years' ;;
    show*) command cortex "$@" | grep "Admitted by colleagues' votes" ;;
    "ledger verify-external"*) command cortex "$@" | grep 'admitted by server:votes' ;;
    "vote-ledger verify-external"*) command cortex "$@" | grep 'vote +1 by .*@dee@' ;;
    *) command cortex "$@" ;;
  esac
}

# The first line of a block names the person who runs it.
before_block() {
  [[ $1 =~ ^#\ ([A-Za-z]+) ]]
  become "${BASH_REMATCH[1],,}"
}
