"""The memory side of anchors: where a fact keeps them, which names its text mentions, and how they are shown."""
