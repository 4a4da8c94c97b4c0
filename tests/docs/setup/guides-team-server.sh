# The server runs in the background and on loopback only. Ana has a home of her own, and her real key.
cortex() {
  if [ "$1" = serve ]; then
    env cortex serve &
    wait_for_listener $!
  elif [ -n "${CORTEX_URL:-}" ]; then
    CORTEX_HOME=~/ana CORTEX_KEY=$(grep '^ctx_' ~/output) command cortex "$@"
  else
    command cortex "$@" >~/output
    cat ~/output
  fi
}

before_block() { unset CORTEX_URL CORTEX_KEY; }
