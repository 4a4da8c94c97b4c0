create_shop

# Play the agent, and then a conflicting edit in the main checkout.
before_block() {
  case "$1" in
    *"session status refunds"*) printf '\n\ndef refund(amount):\n    return -amount\n' >>../refunds/billing.py ;;
    *"session resolve tax"*)
      cortex session start tax --folder ../tax
      sed -i 's/1\.2/1.25/' ../tax/billing.py
      sed -i 's/1\.2/1.19/' billing.py
      ;;
  esac
}
