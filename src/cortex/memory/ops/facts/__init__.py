"""Operations on facts: store, revise, retract, forget, list, show, audit, and their graph and projects."""
