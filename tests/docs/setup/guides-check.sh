# A repository with a wrong rule, and a scripted model. From the first block that names a person, a team shares it.
top=$HOME
export CORTEX_RESIDENT=off CORTEX_EMBEDDER_KIND=none GIT_CONFIG_GLOBAL=$top/.gitconfig
create_shop
printf '# Shop\n\n## Billing\n\nEvery charge includes a tax of 19%%.\n\n## Style\n\nKeep functions short.\n' >CLAUDE.md
git add CLAUDE.md
git commit -qm "Add rules"
git clone -q --bare . "$top/acme/shop.git"

python - <<'END' &
import json, re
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


HTTPServer(("127.0.0.1", 8485), Model).serve_forever()
END
wait_for_listener $!
export CORTEX_LEARN_URL=http://127.0.0.1:8485/v1 CORTEX_LEARN_MODEL=scripted

become() {
  export HOME=$top/$1
  mkdir -p "$HOME/acme/shop"
  cd "$HOME/acme/shop"
}

start_team() {
  become operator
  cortex key create --name ana --scopes admin | grep '^ctx_' >"$top/ana.key"
  for name in ben checker; do
    cortex key create --name $name --scopes write | grep '^ctx_' >"$top/$name.key"
  done
  command cortex serve &
  wait_for_listener $!
  for name in ana ben checker; do
    git clone -q "$top/acme/shop.git" "$top/$name/acme/shop"
    become $name
    cortex connect http://127.0.0.1:8484 --key "$(cat "$top/$name.key")" --yes
  done
}

cortex() {
  case "$HOME $*" in
    "$top check --yes") { command cortex "$@" || true; } | tee /dev/stderr | grep 'CLAUDE.md:5 says: tax of 19%' ;;
    *" review "*) command cortex "$@" | grep 'Fix CLAUDE.md:5' ;;
    *" show "*) command cortex "$@" | grep 'Admitted by the checker with the API key checker.*cart.py:5' ;;
    *) command cortex "$@" ;;
  esac
}

before_block() {
  [[ $1 =~ ^#\ ([A-Za-z]+) ]] || return 0
  local person=${BASH_REMATCH[1],,}
  [ -e "$top/ana.key" ] || start_team
  become "${person/the/checker}"
}
