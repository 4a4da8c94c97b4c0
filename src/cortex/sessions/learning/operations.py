"""The operations that learn from the messages of an application's user."""

from cortex.memory.ops.users.operations import UserStore, user_operation
from cortex.memory.ops.users.requests import ApplyLearningReply, BuildLearningPrompt, LearningOutcome, LearningPrompt


@user_operation("learn_prompt", "read", {})
async def build_prompt(store: UserStore, request: BuildLearningPrompt) -> LearningPrompt:
    """Build the prompt for learning from a user's unread messages.

    Pass the prompt to your language model, and send its reply to `/v1/users/learn/reply`. Repeat until the prompt is
    empty. The server keeps nothing between the two calls.
    """
    from cortex.sessions.learning import message_prompts  # slow to import

    return await message_prompts.build_prompt(store.call, request)


@user_operation("learn_reply", "write", {"ticket": "…", "reply": '{"facts": []}'}, growing=True)
async def apply_reply(store: UserStore, request: ApplyLearningReply) -> LearningOutcome:
    """Check a model's reply, store its facts, and mark the messages as read.

    If a message or fact of the prompt has changed or was read meanwhile, nothing is stored: ask for a new prompt. To
    pass over a message that your model refuses, get a prompt for `only` that one, and reply `{"facts": []}`.
    """
    from cortex.sessions.learning import message_prompts  # slow to import

    return await message_prompts.apply_reply(store.call, request)
