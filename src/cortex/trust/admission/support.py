"""SQL for the votes that keep an unvouched author's fact in the briefings of a reviewed project."""

from cortex.trust.admission import policy

# True if tally `v` is that of a fact in a reviewed project.
IN_REVIEWED = (
    f"(SELECT {policy.build_is_reviewed_sql('place.name')} FROM fact AS voted"
    " CROSS JOIN project AS place ON place.id = voted.project_id WHERE voted.id = v.fact)"
)
# True if a vouched agent supports tally `v` there. Votes against it do not cancel that.
KEEPS_SUPPORT = f"(v.resolved >= 0 AND v.vouched_pro AND {IN_REVIEWED})"
# The same for revision `r`. Admission records a text again, so its support may be on an earlier revision.
IS_SUPPORTED = (
    "EXISTS (SELECT 1 FROM vote_tally AS v CROSS JOIN revision AS same ON same.fact_id = v.fact"
    " CROSS JOIN transactions AS t ON t.log = same.log AND t.idx = same.idx AND t.digest = v.digest"
    f" WHERE v.fact = r.fact_id AND same.salt = r.salt AND {KEEPS_SUPPORT})"
)
