# The test of the example load balancer starts HAProxy itself, and is skipped where it cannot be had.
.PHONY: haproxy

soak: haproxy

haproxy: environment
	@$(call unpack_program,haproxy,haproxy,the load balancer)
