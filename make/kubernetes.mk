# Tests of the manifests and of docker-compose.yml use programs from conda-forge, and are skipped without them.
.PHONY: kubernetes kubernetes-server

programs: kubernetes
soak: kubernetes-server

kubernetes kubernetes-server: environment
	@$(MAKE) --silent .venv/$@/ready >/dev/null || \
		echo "warning: continuing without .venv/$@: install micromamba to test Kubernetes and Compose" >&2

.venv/kubernetes/ready: CONDA_PACKAGES = kubernetes-client=1.34 docker-compose=5
.venv/kubernetes-server/ready: CONDA_PACKAGES = kubernetes-server=1.34

.venv/kubernetes/ready .venv/kubernetes-server/ready: make/kubernetes.mk
	$(call conda_create,$(@D),$(CONDA_PACKAGES))
	touch $@
