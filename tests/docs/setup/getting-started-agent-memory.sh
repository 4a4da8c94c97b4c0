git init -q
git remote add origin https://example.org/acme/shop.git
printf '# Rules\n\nRun the linter before each commit.\n' > AGENTS.md
