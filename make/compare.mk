# Compare the cost of the everyday paths with the last release, or with any commit: make compare RELEASE=2f9b56ae
.PHONY: compare

compare: RELEASE = a10cab9f
compare: test-environment model
	$(BIN)/python scripts/checks/compare_release.py "$(RELEASE)"
