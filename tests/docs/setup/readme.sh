# A repository with a wrong rule, a scripted model, and a session of Claude Code that hits its usage limit.
create_shop
commit_wrong_rule
write_earlier_conversation
start_checking_model 8485

# tests/deploy/test_package.py runs the README's `pip install`, and .ci/run its `make test`.
python3.14() { mkdir -p .venv/bin && touch .venv/bin/activate; }
pip() { [[ $* == "install ." ]]; }
make() { [[ $* == test ]]; }

cortex() {
  case $* in
    install) run_at_terminal '\n\n' install ;;
    check) ! run_at_terminal 'y\n' check ;; # a new finding gives the exit code 1
    *) command cortex "$@" ;;
  esac
}

cut_off_session() {
  local fields event
  fields="\"cwd\":\"$PWD\",\"sessionId\":\"cut\",\"timestamp\":\"$(date -u +%FT%T.000Z)\""
  echo "rows = []" >export.py
  cat >"$TMPDIR/cut.jsonl" <<END
{"type":"user","uuid":"u1","parentUuid":null,$fields,"message":{"role":"user","content":"Stream the ledger export. It runs out of memory."}}
{"type":"assistant","uuid":"a1","parentUuid":"u1",$fields,"message":{"role":"assistant","content":[{"type":"tool_use","id":"t1","name":"TodoWrite","input":{"todos":[{"content":"Flush each row","status":"in_progress"},{"content":"Update the docs","status":"pending"}]}}]}}
{"type":"user","uuid":"u2","parentUuid":"a1",$fields,"message":{"role":"user","content":[{"type":"tool_result","tool_use_id":"t1","content":"ok"}]}}
{"type":"assistant","uuid":"a2","parentUuid":"u2",$fields,"message":{"role":"assistant","content":[{"type":"tool_use","id":"t2","name":"Write","input":{"file_path":"$PWD/export.py","content":"rows = []"}}]}}
{"type":"user","uuid":"u3","parentUuid":"a2",$fields,"message":{"role":"user","content":[{"type":"tool_result","tool_use_id":"t2","content":"ok"}]}}
{"type":"assistant","uuid":"a3","parentUuid":"u3",$fields,"isApiErrorMessage":true,"error":"rate_limit","message":{"role":"assistant","model":"<synthetic>","content":[{"type":"text","text":"You've hit your limit"}]}}
END
  event="{\"session_id\":\"cut\",\"cwd\":\"$PWD\",\"transcript_path\":\"$TMPDIR/cut.jsonl\",\"prompt\":\"Stream the ledger export\"}"
  cortex hook claude-code UserPromptSubmit <<<"$event"
}

before_block() {
  case $1 in *"recall continue"*) cut_off_session ;; esac
}
