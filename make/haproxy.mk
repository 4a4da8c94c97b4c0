# The test of the example load balancer starts HAProxy itself, and is skipped where it cannot be had.
.PHONY: haproxy

soak: haproxy

haproxy: environment
	@command -v haproxy >/dev/null || $(MAKE) --silent $(BIN)/haproxy >/dev/null 2>&1 || \
		{ apt-get update && $(MAKE) --silent $(BIN)/haproxy; } >/dev/null 2>&1 || \
		echo "going on without HAProxy: install it to test the load balancer" >&2

# Debian's package and the libraries that this machine lacks are only unpacked: installing it would start a service.
$(BIN)/haproxy:
	rm -rf .venv/haproxy && mkdir .venv/haproxy
	cd .venv/haproxy && apt-get download haproxy $$(apt-get install --simulate --no-install-recommends haproxy | \
		awk '/^Inst lib/ { print $$2 }')
	cd .venv/haproxy && for package in *.deb; do dpkg -x $$package . && rm $$package || exit 1; done
	printf '#!/bin/sh\nLD_LIBRARY_PATH="%s" exec "%s" "$$@"\n' "$$(echo "$(CURDIR)"/.venv/haproxy/usr/lib/*-linux-*)" \
		"$(CURDIR)/.venv/haproxy/usr/sbin/haproxy" > $@
	chmod +x $@
