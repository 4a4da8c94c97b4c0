# Each person has a HOME with clones and some facts. The servers run in the background, and on loopback only.
top=$HOME
export CORTEX_RESIDENT=off CORTEX_EMBEDDER_KIND=none GIT_CONFIG_GLOBAL=$top/.gitconfig

become() {
  export HOME=$top/$1
  mkdir -p "$HOME/${2:-}"
  cd "$HOME/${2:-}"
}

create_shop
echo "Prices are in cents." >AGENTS.md
git add AGENTS.md
git commit -qm "Add the rules"
for project in acme/shop acme/site bank/pay; do
  git clone -q --bare . "$top/$project.git"
  for person in ana ben cy; do
    git clone -q "$top/$project.git" "$top/$person/$project"
  done
done
for person in ana ben cy; do
  become $person acme/shop
  cortex store-batch '[{"content": "Orders ship on Monday"}, {"content": "A note by '$person'"}]'
done
become bank
cortex key create --name cy --scopes write | grep '^ctx_' >"$top/bank.key"
cortex serve --port 8485 &
wait_for_listener $!

cortex() {
  case $* in
    serve*)
      env cortex serve &
      wait_for_listener $!
      ;;
    "key create"*) command cortex "$@" | grep '^ctx_' >"$top/$4.key" ;;
    *ctx_YOUR_KEY)
      for person in ana ben cy; do
        become $person acme/shop
        command cortex "${@/ctx_YOUR_KEY/$(cat "$top/$person.key")}" --yes
      done
      [ "$(command cortex list --ids | wc -l)" = 4 ]
      ;;
    *ctx_OTHER_KEY) command cortex "${@/ctx_OTHER_KEY/$(cat "$top/bank.key")}" --yes ;;
    "import --refresh")
      become ben acme/shop
      echo "Prices are in euros." >AGENTS.md
      git commit -qam "Change the rules"
      git push -q
      become ci
      git clone -q --depth 1 "file://$top/acme/shop.git" .
      become ci-home
      cd "$top/ci"
      CORTEX_URL=http://127.0.0.1:8484 CORTEX_KEY=$(cat "$top/ben.key") command cortex "$@" | grep '1 document up to date'
      ;;
    search*) command cortex "$@" | grep -E 'on the 3rd|on Tuesdays' ;;
    *) command cortex "$@" ;;
  esac
}

# The first line of a block names the person who runs it, and the clone if that is not acme/shop.
before_block() {
  [[ $1 =~ ^#\ ([A-Za-z ]+)(,\ in\ ([a-z/]+))? ]]
  become "${BASH_REMATCH[1],,}" "${BASH_REMATCH[3]:-acme/shop}"
}
