create_shop
cp billing.py base.py
git switch -qc topic
printf '\n\ndef refund(amount):\n    return -amount\n' >>billing.py
cp billing.py theirs.py
git commit -qam "Add refunds"
git switch -q main
printf '\n\ndef discount(amount):\n    return amount * 0.9\n' >>billing.py
cp billing.py ours.py
git commit -qam "Add discounts"
