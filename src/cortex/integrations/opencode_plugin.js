import { execFile } from "node:child_process";

const TIMEOUT_MS = 10_000;
const SESSIONS_MAX = 200;

export const CortexMemory = async ({ client, directory }) => {
  // Facts are added to each request, and not to the stored session, which the user may publish.
  const sessions = new Map();

  // A hook that fails or cannot start adds nothing. `cortex doctor` reports why.
  const runHook = (event, input) =>
    new Promise((resolve) => {
      const [program, ...words] = COMMANDS[event];
      const options = { timeout: TIMEOUT_MS, windowsHide: true };
      const child = execFile(program, words, options, (error, output) => resolve(error ? "" : output.trim()));
      child.stdin.on("error", () => {});
      child.stdin.end(JSON.stringify({ cwd: directory, ...input }));
    }).catch(() => "");

  const brief = (ids, source) => runHook(ids.agent_id ? "SubagentStart" : "SessionStart", { ...ids, source });

  const startSession = async (id) => {
    const found = await client.session.get({ path: { id } }).catch(() => ({}));
    const parent = found.data?.parentID;
    const ids = parent ? { session_id: parent, agent_id: id } : { session_id: id };
    // With the process id, a quick restart does not look like a duplicate event.
    return { ids, briefing: brief(ids, `process ${process.pid}`), added: new Map() };
  };

  const openSession = (id) => {
    const session = sessions.get(id) ?? startSession(id);
    sessions.delete(id);
    sessions.set(id, session);
    if (sessions.size > SESSIONS_MAX) sessions.delete(sessions.keys().next().value);
    return session;
  };

  return {
    "chat.message": async ({ sessionID }, { message, parts }) => {
      const session = await openSession(sessionID);
      await session.briefing;
      const typed = parts.filter((part) => part.type === "text" && !part.synthetic);
      const prompt = typed.map((part) => part.text).join("\n");
      session.added.set(message.id, await runHook("UserPromptSubmit", { ...session.ids, prompt }));
    },

    "experimental.chat.messages.transform": async (_input, { messages }) => {
      const first = messages.find((message) => message.info.role === "user");
      if (!first) return;
      const session = await openSession(first.info.sessionID);
      const briefing = await session.briefing;
      for (const [index, message] of messages.entries()) {
        const { id, sessionID } = message.info;
        const text = [message === first && briefing, session.added.get(id)].filter(Boolean).join("\n\n");
        const part = { id: `prt_cortex_${id}`, messageID: id, sessionID, type: "text", synthetic: true, text };
        if (text) messages[index] = { ...message, parts: [...message.parts, part] };
      }
    },

    event: async ({ event }) => {
      if (event.type !== "session.compacted") return;
      const session = await openSession(event.properties.sessionID);
      const earlier = session.briefing;
      session.added.clear();
      session.briefing = brief(session.ids, "compact").then((text) => text || earlier);
    },
  };
};
