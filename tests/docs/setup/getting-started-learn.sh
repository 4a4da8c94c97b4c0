# A repository with two past sessions, and a scripted `claude` command. The commands in the page's prose run here too.
export CORTEX_RESIDENT=off CORTEX_EMBEDDER_KIND=none
git init -q
git remote add origin https://example.org/acme/shop.git

# Leave a session of Claude Code with the prompt $2 in this folder's history. $1 is a digit that identifies it.
write_session() {
  local transcripts="$HOME/.claude/projects/${PWD//[^a-zA-Z0-9]/-}" session=9e6397d4-0000-4000-8000-00000000000$1 fields
  mkdir -p "$transcripts"
  fields="\"cwd\":\"$PWD\",\"sessionId\":\"$session\",\"timestamp\":\"$(date -u -d '6 days ago' +%FT%T.000Z)\""
  cat >"$transcripts/$session.jsonl" <<END
{"type":"user","uuid":"u$1","parentUuid":null,$fields,"message":{"role":"user","content":"$2"}}
{"type":"assistant","uuid":"a$1","parentUuid":"u$1",$fields,"message":{"role":"assistant","content":[{"type":"text","text":"Done."}]}}
END
}
write_session 1 "why are you starting a server for this test?"
write_session 2 "Add a test for the invoice export"

mkdir "$HOME/bin"
PATH=$HOME/bin:$PATH
cat >"$HOME/bin/claude" <<'END'
#!/usr/bin/env python
import json, re, sys

QUOTE = "why are you starting a server for this test?"
FACT = {"text": "Unit tests do not start a server.", "type": "preference", "sure": True, "quote": QUOTE}
prompt = sys.stdin.read()
reply = {"request": re.search(r'"request":"(\w+)"', prompt)[1]}
if '"passing"' in prompt:
    reply["passing"] = []
else:
    reply["facts"] = [{**FACT, "turn": turn} for turn in re.findall(rf"(?m)^(U\d+) .*{re.escape(QUOTE)}", prompt)]
print(json.dumps({"type": "result", "result": json.dumps(reply)}))
END
chmod +x "$HOME/bin/claude"

# Run `cortex` at a terminal, and agree to its question.
agree() { run_at_terminal 'y\n' "$@"; }

# Run a command. Its output must match the pattern $1.
expect() {
  local output
  output=$("${@:2}")
  echo "$output"
  [[ $output == *$1* ]]
}

cortex() {
  case $* in
    learn)
      expect 'To learn about acme/shop, Cortex will send:*2 sessions of claude-code  to api.anthropic.com through claude-code *Send this now?*learned: Unit tests do not start a server.*"why are you starting a server for this test?" (claude-code,*Learned 1 fact from 2 sessions.' agree learn
      expect 'Unit tests' command cortex review --limit 5
      agree learn --undo
      [[ $(command cortex list) != *"Unit tests"* ]]
      write_session 3 "why are you starting a server for this test? Stop it."
      CORTEX_LEARN_MODEL=haiku expect 'haiku*Learned 1 fact' agree learn --client claude-code
      ;;
    "learn --auto")
      expect '20,000 tokens*Learning after each session is on' agree learn --auto
      expect '20,000' command cortex status
      expect 'learning is off' command cortex learn --no-auto
      ;;
    "learn --print")
      write_session 4 "Rename the invoice module"
      expect 'Rename the invoice module' command cortex learn --print
      command cortex learn --print --max-tokens 3000 | claude | python -c 'import json; print(json.loads(input())["result"])' >reply.json
      command cortex learn --apply reply.json
      [[ $(command cortex learn --print) != *"Rename the invoice module"* ]]
      command cortex forget "$(command cortex list --tag learned --ids)" --yes
      ;;
    *) command cortex "$@" ;;
  esac
}
