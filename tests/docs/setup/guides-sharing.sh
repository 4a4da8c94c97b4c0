# Ana and Ben have clones of two repositories. Ana has connected acme/shop to a server on loopback.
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
for project in acme/shop acme/site; do
  git clone -q --bare . "$top/$project.git"
  for person in ana ben; do
    git clone -q "$top/$project.git" "$top/$person/$project"
  done
done
become operator
cortex people add ana | grep '^cortex connect' >"$top/ana.command"
cortex key create --name ci --scopes write | grep '^ctx_' >"$top/ci.key"
cortex serve &
wait_for_listener $!
become ana acme/shop
$(cat "$top/ana.command") --yes

cortex() {
  case $* in
    "import --refresh")
      become ben acme/shop
      echo "Prices are in euros." >AGENTS.md
      git commit -qam "Change the rules"
      git push -q
      become ci
      git clone -q --depth 1 "file://$top/acme/shop.git" .
      become ci-home
      cd "$top/ci"
      CORTEX_URL=http://127.0.0.1:8484 CORTEX_KEY=$(cat "$top/ci.key") command cortex "$@" | grep '1 document up to date'
      ;;
    search*) command cortex "$@" | grep 'on Tuesdays' ;;
    *) command cortex "$@" ;;
  esac
}

# The first line of a block names the person who runs it, and the clone if that is not acme/shop.
before_block() {
  [[ $1 =~ ^#\ ([A-Za-z ]+)(,\ in\ ([a-z/]+))? ]]
  become "${BASH_REMATCH[1],,}" "${BASH_REMATCH[3]:-acme/shop}"
}
