git init -q
git remote add origin https://example.org/acme/shop.git
printf '# Rules\n\nRun the linter before each commit.\n' > AGENTS.md
export CORTEX_BACKUP_PASSPHRASE="a passphrase for the manual"

# The backup is restored on "another machine", which has no memory yet.
before_block() {
    if [[ $1 == *"cortex restore"* ]]; then export CORTEX_HOME="$HOME/new-machine"; fi
}
