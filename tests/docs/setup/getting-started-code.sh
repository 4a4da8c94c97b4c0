create_shop

before_block() {
  case "$1" in *"--state stale"*) sed -i 's/1\.2/1.25/' billing.py ;; esac
}
