"""The folders to which a rule's globs apply."""

import pytest

from cortex.base.rule_scopes import APPLIES, RuleScope, Viewpoint


def applies(glob: str, folder: str) -> bool:
    return Viewpoint(folder).measure_distance((RuleScope(globs=(glob,)),)) == APPLIES


@pytest.mark.parametrize(
    "glob", ["{api,web}/**", "{api, web}/**", "{ web , api }/**", "{web}/**", "{api,{app,web}}/**/*.{ts,tsx}"]
)
def test_braces_name_folders(glob: str) -> None:
    assert applies(glob, "web")
    assert not applies(glob, "docs")


@pytest.mark.parametrize("glob", ["{a,b}" * 40 + "/**", "{a," * 2000 + "}" * 2000 + "/**"], ids=["many", "deep"])
def test_glob_with_too_many_variants_applies_everywhere(glob: str) -> None:
    assert applies(glob, "docs")
