# The hub runs in the background and on loopback only. The device has a home of its own, and its real key.
cortex() {
  case $1 in
    key) command cortex "$@" | tee ~/key ;;
    serve)
      env cortex serve &
      wait_for_listener $!
      ;;
    *) CORTEX_HOME=~/device command cortex "${@/ctx_YOUR_KEY/$(grep '^ctx_' ~/key)}" ;;
  esac
}
