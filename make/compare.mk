# Compare the cost of the everyday paths with the last release, or with any commit: make compare RELEASE=2f9b56ae
.PHONY: compare

compare: RELEASE = 09ed3a59
compare: test-environment model $(BIN)/uv
	$(BIN)/python scripts/checks/compare_release.py "$(RELEASE)"
