# The test of the example load balancer starts HAProxy itself, and is skipped if HAProxy is unavailable.
.PHONY: haproxy

soak: haproxy

haproxy: environment
	@$(call unpack_program,haproxy,haproxy,the load balancer)
