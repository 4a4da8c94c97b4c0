# Functions for the set-up files of the manual. tests/docs/test_manual.py sources this file first.

# Wait until the process $1 listens on a TCP port. Fail if it exits first.
wait_for_listener() {
  local inode
  while kill -0 "$1" 2>/dev/null; do
    for inode in $(readlink /proc/"$1"/fd/* 2>/dev/null | sed -n 's/^socket:\[\(.*\)\]$/\1/p'); do
      if cat /proc/net/tcp /proc/net/tcp6 2>/dev/null |
        awk -v inode="$inode" '$4 == "0A" && $10 == inode { found = 1 } END { exit !found }'; then
        return 0
      fi
    done
    sleep 0.1
  done
  echo "process $1 exited before it listened on a port" >&2
  return 1
}

# Repeat a command until it succeeds. The page's time limit ends the wait.
wait_until() {
  until "$@" >/dev/null 2>&1; do sleep 0.2; done
}

# Create the sample repository that the pages about code use, and enter it.
create_shop() {
  git init -q shop
  cd shop
  cat >billing.py <<'END'
def add_tax(amount):
    return amount * 1.2


def charge(amount):
    """Charge a card, including tax."""
    return add_tax(amount)
END
  cat >cart.py <<'END'
from billing import charge


def checkout(prices):
    return charge(sum(prices))
END
  cat >test_cart.py <<'END'
from cart import checkout


def test_checkout():
    assert checkout([10]) > 10
END
  printf '__pycache__/\n.pytest_cache/\n' >.gitignore
  git add .
  git commit -qm "Add billing"
}

# Leave an earlier conversation with Claude Code in this folder's history.
write_earlier_conversation() {
  local transcripts session fields
  transcripts="$HOME/.claude/projects/${PWD//[^a-zA-Z0-9]/-}"
  mkdir -p "$transcripts"
  session=9e6397d4-0000-4000-8000-000000000001
  fields="\"cwd\":\"$PWD\",\"sessionId\":\"$session\",\"timestamp\":\"$(date -u -d '6 days ago' +%FT%T.000Z)\""
  cat >"$transcripts/$session.jsonl" <<END
{"type":"user","uuid":"u1","parentUuid":null,$fields,"message":{"role":"user","content":"Round refunds up, in the customer's favour."}}
{"type":"assistant","uuid":"a1","parentUuid":"u1",$fields,"message":{"role":"assistant","content":[{"type":"text","text":"Understood."}]}}
END
}

# Run `cortex` at a terminal, and type $1 at its questions.
run_at_terminal() {
  printf '%b' "$1" | python -c 'import os, pty, sys
sys.exit(os.waitstatus_to_exitcode(pty.spawn([sys.executable, "-m", "cortex", *sys.argv[1:]])))' "${@:2}"
}

# Print the text that a hook's reply adds to the agent's context.
print_hook_context() {
  python -c 'import json, sys; print(json.load(sys.stdin)["hookSpecificOutput"]["additionalContext"])'
}

# Commit a rule file whose tax is not that of the sample repository.
commit_wrong_rule() {
  printf '# Shop\n\n## Billing\n\nEvery charge includes a tax of 19%%.\n\n## Style\n\nKeep functions short.\n' >CLAUDE.md
  git add CLAUDE.md
  git commit -qm "Add rules"
}

# Start a scripted model that checks statements about the sample repository. It listens on the port $1.
start_checking_model() {
  python - "$1" <<'END' &
import json, re, sys
from http.server import BaseHTTPRequestHandler, HTTPServer

WRONG = {"statement": "tax of 19%", "path": "billing.py", "quote": "amount * 1.2", "why": "The tax is 20%."}
VERDICTS = {
    "19%": {"verdict": "contradicted", "evidence": [WRONG]},
    "sum of": {"verdict": "confirmed", "evidence": [{"path": "cart.py", "quote": "charge(sum(prices))"}]},
    "": {"verdict": "unclear"},
}


class Model(BaseHTTPRequestHandler):
    def do_POST(self):
        prompt = json.loads(self.rfile.read(int(self.headers["content-length"])))["messages"][-1]["content"]
        facts = re.findall(r"(?m)^([0-9a-f]{12}\.\d+)(.*)", prompt)
        verdicts = [{"fact": label, **next(v for k, v in VERDICTS.items() if k in text)} for label, text in facts]
        message = {"content": json.dumps({"verdicts": verdicts})}
        body = json.dumps({"choices": [{"message": message, "finish_reason": "stop"}]}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


HTTPServer(("127.0.0.1", int(sys.argv[1])), Model).serve_forever()
END
  wait_for_listener $!
  export CORTEX_LEARN_URL=http://127.0.0.1:$1/v1 CORTEX_LEARN_MODEL=scripted
}
