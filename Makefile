# Tools are pinned here. Each is installed into TOOLS when a target first needs it.
GOLANGCI_LINT := v2.16.0
GOFUMPT       := v0.12.0
APIDIFF       := v0.0.0-20261211212107-2c960c75c82f
VALKEY        := 9.1.0
HELM          := 4.2.0
TYPESCRIPT    := 7.1.2
GORELEASER    := v2.11.2
GOVULNCHECK   := v1.11.0
ACTIONLINT    := v1.7.12
MOCHI         := v2.7.9
PAHO_JAVA     := 1.2.5
PROTOC_GO     := v1.36.12
PROTOC_GRPC   := v1.6.2

# TOOLS is outside the checkout, so that a fresh clone finds it filled. BIN has what is built from the checkout.
TOOLS    := $(or $(SHOAL_TOOLS),$(HOME)/.cache/shoal)
BIN      := $(CURDIR)/bin
ALL      := ./... ./internal/dev/...
FUZZTIME ?= 10s
CHAOSTIME ?= 10m
MODELTIME ?= 10m
BENCH    ?= .
BACKLOG  ?= .
PKG      ?= $(ALL)
PLATFORMS ?= linux/arm linux/arm64 darwin/arm64 windows/amd64

.PHONY: all dist goreleaser vulncheck lint-workflows newest-go api api-record upgrade test integration test-long race lint fmt tidy bench fuzz model chaos chaos-pauses chaos-processes hostile backlog fleet fleet-roll shards storm compare regression growth performance-docs mochi cover gen tools kafka paho-java valkey-helm platforms cross test-386 types operator

# internal/dev is a module of its own. These targets reach both modules through its workspace.
test integration test-long race cross lint operator api api-record upgrade bench fuzz chaos-processes shards storm \
compare regression growth performance-docs cover: export GOWORK := $(CURDIR)/internal/dev/go.work

all: lint test

test:
	go test $(PKG)

# The tests with the build tag integration, and no others. They need processes, servers or a browser.
integration:
	go test -tags integration -timeout 20m -exec $(CURDIR)/.ci/only-integration $$(.ci/only-integration --packages $(PKG))

# All tests at their full length; see docs/contributing.md. PKG=./cluster/... narrows this down, and also test, integration and race.
test-long:
	SHOAL_TEST_LONG=all go test -tags integration -timeout 1h $(PKG)

# RACEFLAGS=-count=5 for the repetitions that must be clean; they take longer than go test's ten minutes a package on a busy machine.
race:
	CGO_ENABLED=1 go test -tags integration -race -timeout 30m $(RACEFLAGS) $(PKG)

# Type-checks all packages and their libraries for PLATFORMS, in seconds, and compiles the root package for MIPS.
platforms:
	go test -count=1 -run '^TestPlatforms$$' ./internal/tests/repotest -platforms '$(PLATFORMS)'
	CGO_ENABLED=0 GOOS=linux GOARCH=mipsle go build .

# Compiles and links everything for PLATFORMS. The first time, that takes minutes for each.
cross:
	@set -e; for platform in $(PLATFORMS); do \
		echo "$$platform"; \
		CGO_ENABLED=0 GOOS=$${platform%/*} GOARCH=$${platform#*/} go build $(ALL); \
	done

# Archives, deb and rpm packages for Linux in bin/dist, with notices, SBOMs and checksums. ARCHS narrows it down, for example
# to amd64, and VERSION replaces the one from git. The first time, each architecture takes minutes.
dist: goreleaser
	VERSION='$(VERSION)' packaging/dist.sh $(ARCHS)

goreleaser: $(TOOLS)/goreleaser-$(GORELEASER)

# $(call install-tool,NAME,VERSION,PACKAGE) takes a program from conda-forge, or else compiles it, which may take minutes.
install-tool = mkdir -p $(TOOLS) && rm -f $(TOOLS)/$1 && \
	if command -v micromamba >/dev/null && micromamba create -y -q -p $(TOOLS)/conda-$1 -c conda-forge $1=$(2:v%=%); then \
		ln -s conda-$1/bin/$1 $(TOOLS)/$1; \
	else \
		GOBIN=$(TOOLS) go install $3@$2; \
	fi

$(TOOLS)/goreleaser-$(GORELEASER):
	$(call install-tool,goreleaser,$(GORELEASER),github.com/goreleaser/goreleaser/v2)
	touch $@

# Fails if the library or a program calls code with a known vulnerability. It asks Go's database, or the copy at the URL VULNDB.
vulncheck: $(TOOLS)/govulncheck-$(GOVULNCHECK)
	CGO_ENABLED=0 GOWORK=off $(TOOLS)/govulncheck $(VULNDB:%=-db %) ./...

$(TOOLS)/govulncheck-$(GOVULNCHECK):
	GOBIN=$(TOOLS) go install golang.org/x/vuln/cmd/govulncheck@$(GOVULNCHECK)
	touch $@

# Builds with the newest Go, which may be a release candidate, and tests what uses pebble. A library of pebble refuses
# each new Go without the tag. Once that Go is released, the last step fails until the library is raised.
newest-go:
	@set -e; versions=$$(GOWORK=off go list -m -versions go); \
	export CGO_ENABLED=0 GOWORK=off GOTOOLCHAIN=go$${versions##* }; \
	go version; \
	go build -tags untested_go_version ./...; \
	go test -tags untested_go_version ./internal/store/kv/diskstore ./storage/disk ./cluster/internal/wal; \
	case $$GOTOOLCHAIN in *rc*|*beta*) ;; *) go build ./cmd/...;; esac

lint-workflows: $(TOOLS)/actionlint-$(ACTIONLINT)
	$(TOOLS)/actionlint .github/workflows/*.yml

$(TOOLS)/actionlint-$(ACTIONLINT):
	$(call install-tool,actionlint,$(ACTIONLINT),github.com/rhysd/actionlint/cmd/actionlint)
	touch $@

# The tests of the codec, the topics, the expressions and the broker with an int of 32 bits. It needs Linux on x86.
test-386:
	GOARCH=386 go test -tags integration -short ./bridge/internal/expression ./packets ./topics ./internal/base/codec ./internal/tests/brokertest

# The rules of MQTT, the contract of the disk store, and restarts after a kill, for ARM under qemu-user.
# `.ci/install emulators` installs that. The first time, each platform takes minutes to compile.
.PHONY: test-emulated footprint
EMULATED ?= linux/arm64 linux/arm
test-emulated:
	@set -e; for platform in $(EMULATED); do \
		echo "$$platform"; \
		CGO_ENABLED=0 GOOS=$${platform%/*} GOARCH=$${platform#*/} GOARM=7 SHOAL_TEST_LONG=all SHOAL_TEST_STRETCH=5 SHOAL_TEST_KILLS=4 \
			go test -tags integration -gcflags=all=-dwarf=false -timeout 20m -exec $(CURDIR)/.ci/emulate ./storage/disk \
			-run '^Test(Behaviour|Contract|Killed.*|Lock|EmptyDirectory)$$'; \
	done

# Compares the sizes and the idle memory of three programs with the README. It needs Linux on amd64.
footprint:
	go test -count=1 -run '^TestFootprint$$' -v ./internal/tests/repotest -footprint

# Each checkout has a cache of its own: a common one repeats findings with the paths of other checkouts, which no exclusion matches.
# The linter needs less CPU if it collects its garbage less often.
lint: tools
	GOGC=400 GOMEMLIMIT=5GiB GOLANGCI_LINT_CACHE=$(TOOLS)/lint-cache/$(subst /,-,$(CURDIR)) $(TOOLS)/golangci-lint run $(ALL)

# Checks the dashboard's JavaScript against the types of the HTTP API. It needs npm. After a change of the API, run UPDATE=1 go test ./admin first.
types: $(TOOLS)/typescript-$(TYPESCRIPT)
	$(TOOLS)/typescript/node_modules/.bin/tsc -p admin/pagetypes

$(TOOLS)/typescript-$(TYPESCRIPT):
	npm install --silent --no-fund --no-audit --prefix $(TOOLS)/typescript typescript@$(TYPESCRIPT)
	touch $@

# What somebody on call does, with shoalctl and with the dashboard. It needs Chromium.
operator:
	SHOAL_TEST_LONG=all go test -tags integration -timeout 10m -parallel 3 ./internal/dev/processtest -run "^($$(sed -n 's/^func \(Test[A-Za-z0-9]*\).*/\1/p' internal/dev/processtest/operator_*.go | paste -sd '|'))$$"

tidy:
	GOWORK=off go mod tidy
	GOWORK=off go mod tidy -C internal/dev

fmt: tools
	$(TOOLS)/gofumpt -w $$(git ls-files '*.go' | grep -v '\.pb\.go$$')

# Fails for an incompatible change of the API, the flags or the configuration keys since the last release.
api: $(TOOLS)/apidiff-$(APIDIFF)
	go run ./internal/dev/compattest/api -apidiff $(TOOLS)/apidiff

# Writes the descriptions of RELEASE, a commit, that `make api` compares with.
api-record: $(TOOLS)/apidiff-$(APIDIFF)
	go run ./internal/dev/compattest/api -apidiff $(TOOLS)/apidiff -record $(or $(RELEASE),$(error set RELEASE to a commit))

# Replaces three processes of the latest release one by one under load, and goes back again. Older clusters go through a complete stop.
# The first run compiles each release, which takes minutes.
upgrade:
	go test -tags integration -count=1 -timeout 40m -run '^TestUpgrade' -v ./internal/dev/compattest -upgrade

bench:
	go test -tags integration -run '^$$' -bench '$(BENCH)' -benchmem $(PKG)

# Every fuzz target, one after another, for FUZZTIME each.
fuzz:
	@set -e; for package in $$(go list $(PKG)); do \
		for target in $$(go test -list '^Fuzz' $$package | grep '^Fuzz' || true); do \
			echo "$$package $$target"; \
			go test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 1x $$package; \
		done; \
	done

# Random scripts against the model of sessions and against Shoal, with new seeds, for MODELTIME.
# A difference is printed as a short script.
model:
	MODEL_TIME=$(MODELTIME) go test -count=1 -timeout 24h -run '^TestNewSeeds$$' -v ./internal/tests/modeltest

# Random faults against all kinds of clusters in virtual time, with new seeds, for CHAOSTIME in total.
# A seed that fails is printed with the command that runs it again.
# CHAOSTIME does not include compiling. At least one run is made, and the last one may end later.
chaos:
	CHAOS_TIME=$(CHAOSTIME) go test -tags integration -count=1 -timeout 24h -run '^TestNewSeeds$$' -v ./cluster/clustertest/nemesis

# The same, while goroutines of the broker are suspended at random; see the command's documentation. The first run compiles Go's runtime anew.
chaos-pauses:
	go run ./cluster/clustertest/nemesis/internal/pauses $(BIN)/pauses
	CHAOS_PAUSES=$(BIN)/pauses/log CHAOS_TIME=$(CHAOSTIME) go test -tags integration -vet=off -overlay $(BIN)/pauses/overlay.json -count=1 -failfast -timeout 24h -run '^TestNewSeeds$$' -v ./cluster/clustertest/nemesis

# Random faults against three processes of cmd/shoal, in real time, for CHAOSTIME in total, with files, with Redis and with a Redis Cluster. As root on Linux each has a host of its own, a network namespace, with
# links that lose packets; elsewhere there are proxies between them. CHAOS_KINDS, CHAOS_STORE, CHAOS_TOPOLOGY, CHAOS_SEED and CHAOS_PROXIES narrow it down.
chaos-processes:
	CHAOS_TIME=$(CHAOSTIME) go test -tags integration -count=1 -timeout 24h -run '^TestChaos$$' -v ./internal/dev/processtest

# The memory, the disk and the times for backlogs of up to 4 GB, with disk, badger, three nodes, and three
# nodes with Redis. It needs Linux and 20 GB of disk. BACKLOG narrows it down, for example to 400MB/cluster.
# With BACKLOG_RELEASE=PATH of an earlier shoal, it also compares the CPU for a client that keeps up.
backlog:
	go build -o $(BIN)/shoal ./cmd/shoal
	go test -tags integration -count=1 -v -timeout 2h -run '$(BACKLOG)' ./internal/tests/backlogtest -program $(abspath $(BIN))/shoal

# What a fleet of absent devices costs, and how long other clients wait when a node fails or all devices get a message.
# It needs Linux. SETUP is cluster, disk or redis. FLEETDIR keeps filled fleets, so that later runs need not fill them.
fleet: DEVICES ?= 200000
fleet: SETUP ?= cluster
fleet: BROADCASTS ?= $(if $(filter redis,$(SETUP)),10,1000)
fleet:
	go build -o $(BIN)/ ./cmd/shoal ./cmd/shoalctl
	go test -tags integration -count=1 -v -timeout 4h -run '^TestFleet$$/^$(SETUP)$$' ./internal/tests/backlogtest \
		-program $(abspath $(BIN))/shoal -devices $(DEVICES) -broadcasts $(BROADCASTS) -fleet-dir '$(abspath $(FLEETDIR))'

# Three nodes of 256 MiB are filled until they refuse sessions. After a rolling restart, all must still fit. Linux only.
fleet-roll:
	go build -o $(BIN)/shoal ./cmd/shoal
	go test -tags integration -count=1 -v -timeout 1h -run '^TestFullFleetFitsAfterARoll$$' ./internal/tests/backlogtest \
		-program $(abspath $(BIN))/shoal

# What a fixed load costs with 1, 3 and 6 shards of Redis, and with 3 and 6 nodes. A shard works on one core, so more shards divide its work. Linux only.
shards: RUNS ?= 3
shards:
	go test -tags integration -count=1 -v -timeout 30m -run '^TestGrowthWithShards$$' ./internal/dev/processtest -growth $(RUNS)

# So many devices connect at once with TLS and an RSA key: to one broker, to mosquitto, and to three nodes after a kill. Linux only.
storm: STORM ?= 3000
storm:
	PATH="$$PATH:/usr/sbin" go test -tags integration -count=1 -v -timeout 30m -run '^TestStormOfHandshakes$$' ./internal/dev/processtest -storm $(STORM)

# Shoal beside a relay, and beside mosquitto, mochi (`make mochi`), FlashMQ and rmqtt where they are installed. Linux only.
# `make regression` divides Shoal's costs by those of the program EARLIER, whose commit EARLIER_COMMIT names. `make growth` has them at 1 and
# 10 times the size; with ONLY= also at 100, and with 1 to 9 nodes. ROWS, ONLY, RUNS and DURATION narrow each down; see internal/dev/loadtest/README.md.
RESULTS ?= $(BIN)/results
growth: RUNS ?= 1
growth: DURATION ?= 1s
growth: ONLY ?= $(if $(ROWS),,1 ×,10 ×)
growth: $(if $(ROWS),,features)
compare regression growth:
	go build -o $(RESULTS)/ ./cmd/shoal ./internal/dev/loadtest/mqttload
	PATH="$(TOOLS):$$PATH:/usr/sbin" $(RESULTS)/mqttload $@ --shoal $(RESULTS)/shoal --out $(RESULTS) \
		--commit "$$(git rev-parse --short HEAD)" --rows '$(ROWS)' --columns '$(ONLY)' \
		$(EARLIER:%=--earlier %) $(EARLIER_COMMIT:%=--earlier-commit %) \
		$(RUNS:%=--runs % --most-runs 0) $(DURATION:%=--duration %)

# The part of growth that measures each feature through MQTT, the Go API, HTTP and shoalctl, at a usual size and at ten times that.
# It prints the worst ratios first. FEATURES is a pattern for its rows, such as retained. SCALE multiplies the sizes.
# PROFILES is a directory for their profiles.
.PHONY: features
features: export GOWORK := $(CURDIR)/internal/dev/go.work
features:
	PATH="$$PATH:/usr/sbin" go test -C internal/dev/growthtest -tags integration -count=1 -timeout 1h -run 'TestGrowth/$(FEATURES)' \
		-growth $(or $(RUNS),1) -scale $(or $(SCALE),1) -profiles '$(abspath $(PROFILES))'

# Copies the tables that compare has completed, and the chart, into the documentation.
performance-docs:
	go run ./internal/dev/loadtest/mqttload docs $(RESULTS) .

# mochi's own program, outside this module.
mochi:
	GOBIN=$(TOOLS)/mochi-$(MOCHI) go install github.com/mochi-mqtt/server/v2/cmd@$(MOCHI)
	ln -sf mochi-$(MOCHI)/cmd $(TOOLS)/mochi

# A hundred thousand connections that misbehave, beside one that does not.
hostile:
	SHOAL_TEST_LONG=all go test -count=1 -run '^TestHostileConnections$$' -v -timeout 30m ./internal/tests/brokertest -hostile 100000

# The jars of Apache Kafka's server, for tests. It needs Maven and Java.
kafka:
	mvn -q -f .ci/kafka/pom.xml dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=$(TOOLS)/kafka

# The jars of Eclipse Paho's two Java clients, for tests.
paho-java:
	for client in client.mqttv3 mqttv5.client; do \
		mvn -q dependency:copy -Dartifact=org.eclipse.paho:org.eclipse.paho.$$client:$(PAHO_JAVA) -DoutputDirectory=$(TOOLS)/paho-java || exit; \
	done

# Valkey and helm from conda-forge, for tests. Only these two are linked into TOOLS, because Valkey also brings a redis-server.
valkey-helm:
	micromamba create -y -q -p $(TOOLS)/conda-tests -c conda-forge valkey-server=$(VALKEY) kubernetes-helm=$(HELM)
	ln -sf conda-tests/bin/valkey-server conda-tests/bin/helm $(TOOLS)/

cover:
	go test -tags integration -coverpkg=./...,./internal/dev/... -coverprofile=cover.out $(PKG)
	go tool cover -func=cover.out | tail -n 1

# The protobuf and gRPC code, which is committed. It needs protoc.
gen:
	GOBIN=$(TOOLS) go install google.golang.org/protobuf/cmd/protoc-gen-go@$(PROTOC_GO)
	GOBIN=$(TOOLS) go install google.golang.org/grpc/cmd/protoc-gen-go-grpc@$(PROTOC_GRPC)
	PATH="$(TOOLS):$$PATH" protoc -Igithub.com/shoalmq/shoal=cluster/internal/peer/peerpb \
		--go_out=. --go_opt=module=github.com/shoalmq/shoal \
		--go-grpc_out=. --go-grpc_opt=module=github.com/shoalmq/shoal github.com/shoalmq/shoal/peer.proto

tools: $(TOOLS)/golangci-lint-$(GOLANGCI_LINT) $(TOOLS)/gofumpt-$(GOFUMPT)

# The linter must be built with a Go that is as new as go.mod, and that of conda-forge is not.
$(TOOLS)/golangci-lint-$(GOLANGCI_LINT):
	rm -f $(TOOLS)/golangci-lint
	GOWORK=off GOBIN=$(TOOLS) go install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_LINT)
	touch $@

$(TOOLS)/gofumpt-$(GOFUMPT):
	GOBIN=$(TOOLS) go install mvdan.cc/gofumpt@$(GOFUMPT)
	touch $@

$(TOOLS)/apidiff-$(APIDIFF):
	GOBIN=$(TOOLS) go install golang.org/x/exp/cmd/apidiff@$(APIDIFF)
	touch $@
