git init -q
git remote add origin https://example.org/acme/shop.git
printf '# Rules\n\nRun the linter before each commit.\n' > AGENTS.md

# An earlier conversation with Claude Code.
transcripts="$HOME/.claude/projects/${PWD//[^a-zA-Z0-9]/-}"
mkdir -p "$transcripts"
session=9e6397d4-0000-4000-8000-000000000001
fields="\"cwd\":\"$PWD\",\"sessionId\":\"$session\",\"timestamp\":\"$(date -u -d '6 days ago' +%FT%T.000Z)\""
cat >"$transcripts/$session.jsonl" <<END
{"type":"user","uuid":"u1","parentUuid":null,$fields,"message":{"role":"user","content":"Round refunds up, in the customer's favour."}}
{"type":"assistant","uuid":"a1","parentUuid":"u1",$fields,"message":{"role":"assistant","content":[{"type":"text","text":"Understood."}]}}
END

before_block() {
  if [[ $1 == *"how are refunds rounded"* ]]; then
    [[ $(eval "$1") == *"Round refunds up"* ]]
    event="{\"session_id\":\"new\",\"cwd\":\"$PWD\",\"prompt\":\"Fix how we round refunds for a customer\"}"
    [[ $(cortex hook claude-code UserPromptSubmit --keep-conversations <<<"$event") == *'1 turn] '*"Round refunds up"* ]]
  fi
}
