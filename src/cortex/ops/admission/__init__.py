"""The operations and checks of reviewed projects (`memory/admission/DESIGN.md`)."""
