# Tests of the images use buildah and podman, as root on Debian, and are skipped elsewhere.
.PHONY: containers clean-containers

CONTAINER_TOOLS := $(CURDIR)/.venv/containers
CONTAINER_PACKAGES := buildah podman conmon runc catatonit mmdebstrap debian-archive-keyring patchelf
# After Debian 12, podman does not start without netavark, even on the host's network.
CONTAINER_PACKAGES += $(shell grep -qs '^12\.' /etc/debian_version || echo netavark)

programs: containers

containers: environment pythons
	@$(MAKE) --silent .venv/containers/ready >/dev/null || \
		{ apt-get -qq update && $(MAKE) --silent .venv/containers/ready >/dev/null; } || \
		echo "warning: continuing without podman and buildah: the images are tested as root on Debian" >&2

# Unpack the packages and any missing libraries instead of installing them, because installing podman enables services.
# Both programs restart themselves with an empty environment, so the library path is patched into the binaries.
.venv/containers/ready: make/containers.mk
	echo "Unpacking Debian's $(CONTAINER_PACKAGES) into $(@D); the tests keep images in ~/.cache/cortex-containers" >&2
	rm -rf $(@D) && mkdir $(@D)
	cd $(@D) && apt-get -qq -o APT::Sandbox::User=root download $(CONTAINER_PACKAGES) $$(apt-get install --simulate \
		--no-install-recommends $(CONTAINER_PACKAGES) | awk '/^Inst lib/ { print $$2 }')
	cd $(@D) && for package in *.deb; do dpkg -x $$package . && rm $$package || exit 1; done
	cd $(@D)/usr/bin && ./patchelf --force-rpath buildah podman conmon \
		--set-rpath "$$(printf '%s:' "$(CONTAINER_TOOLS)"/usr/lib/*-linux-* "$(CONTAINER_TOOLS)"/lib/*-linux-*)/usr/lib"
	$(@D)/usr/bin/podman --version
	touch $@

# Removes the images that the tests keep between runs.
clean-containers:
	rm -rf ~/.cache/cortex-containers /run/cortex-containers
