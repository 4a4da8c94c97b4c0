create_shop
git init -q --bare -b main "$HOME/acme/shop.git"
git remote add origin "$HOME/acme/shop.git"
git push -qu origin main
git config user.name "Ana Lima"
git clone -q -c user.name="Ben Roth" "$HOME/acme/shop.git" ../ben
clones=$(dirname "$PWD")

# The first line of a block names the person who runs it. Each has a clone and a database.
before_block() {
  case $1 in
    "# Ana"*) cd "$clones/shop" && export CORTEX_HOME="$HOME/ana" ;;
    "# Ben"*) cd "$clones/ben" && export CORTEX_HOME="$HOME/ben" ;;
  esac
}
