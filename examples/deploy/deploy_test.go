//go:build integration

package deploy_test

import (
	"bytes"
	"encoding/base64"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/server/config"
)

var secret = clusterapi.NewSecret()

// requireGood checks that the program accepts a configuration without warnings.
func requireGood(t *testing.T, text string, env ...string) *config.Loaded {
	t.Helper()
	args := []string{}
	if text != "" {
		path := filepath.Join(t.TempDir(), "shoal.yml")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		args = []string{"-conf", path}
	}
	l, err := config.Load(args, env, new(bytes.Buffer))
	require.NoError(t, err, text)
	require.True(t, l.IsNode)
	require.Empty(t, l.Notes)
	require.Empty(t, l.Dead)
	return l
}

// requireKubernetes checks that names, labels, ports, probes and the configuration in manifests
// match each other.
func requireKubernetes(t *testing.T, text string) map[string]object {
	t.Helper()
	byKind := make(map[string]object)
	var services []object
	for _, d := range documents(t, text) {
		kind := at(t, d, "kind").(string)
		if kind == "Service" {
			services = append(services, d)
			continue
		}
		if kind == "Secret" {
			kind += " " + at(t, d, "metadata", "name").(string)
		}
		require.NotContains(t, byKind, kind)
		byKind[kind] = d
	}
	set := byKind["StatefulSet"]
	labels := at(t, set, "spec", "template", "metadata", "labels").(object)
	require.Equal(t, labels, at(t, set, "spec", "selector", "matchLabels"))
	require.Equal(t, labels, at(t, byKind["PodDisruptionBudget"], "spec", "selector",
		"matchLabels"))
	pod := at(t, set, "spec", "template", "spec").(object)
	require.Equal(t, false, pod["enableServiceLinks"])
	require.Equal(t, labels, at(t, pod, "affinity", "podAntiAffinity",
		"preferredDuringSchedulingIgnoredDuringExecution", 0, "podAffinityTerm", "labelSelector",
		"matchLabels"), "one machine should not have a majority of the nodes")
	container := at(t, pod, "containers", 0).(object)
	ports := make(map[string]int)
	for _, p := range container["ports"].([]any) {
		ports[at(t, p, "name").(string)] = at(t, p, "containerPort").(int)
	}
	require.Equal(t, 1, at(t, set, "spec", "updateStrategy", "rollingUpdate", "maxUnavailable"))
	require.Equal(t, "512Mi", at(t, container, "resources", "requests", "memory"),
		"twice the 250 MB of docs/capacity.md")
	infoPorts := 0
	for _, s := range services {
		require.Equal(t, labels, at(t, s, "spec", "selector"))
		for _, p := range at(t, s, "spec", "ports").([]any) {
			require.Contains(t, ports, at(t, p, "name"))
			if at(t, p, "name") == "info" {
				infoPorts++
				require.Contains(t, []any{nil, "ClusterIP"}, s["spec"].(object)["type"])
			}
		}
	}
	require.Equal(t, 1, infoPorts)
	require.Equal(t, at(t, services[0], "metadata", "name"), at(t, set, "spec", "serviceName"))
	require.Equal(t, true, at(t, services[0], "spec", "publishNotReadyAddresses"),
		"nodes find each other before they are ready")
	for probe, path := range map[string]string{
		"startupProbe":   "/livez",
		"livenessProbe":  "/livez",
		"readinessProbe": "/readyz",
	} {
		require.Equal(t, path, at(t, container, probe, "httpGet", "path"))
		require.Contains(t, ports, at(t, container, probe, "httpGet", "port"))
	}
	l := requireGood(t, mountedFiles(t, text)["/etc/shoal/shoal.yml"],
		"POD_NAME=shoal-0", "POD_IP=10.1.2.3", "INFO_TOKEN=t", "CLUSTER_SECRET="+secret)
	require.Equal(t, secret, l.Cluster.Secret)
	require.Equal(t, "CLUSTER_SECRET", at(t, container, "env", 3, "name"))
	from := at(t, container, "env", 3, "valueFrom", "secretKeyRef")
	if own := byKind["Secret "+at(t, from, "name").(string)]; own != nil {
		require.Equal(t, secret, at(t, own, "stringData", at(t, from, "key")))
	}
	require.Equal(t, "shoal-0", l.Cluster.NodeName)
	require.Equal(t, "t", l.MQTT.Info.Token)
	require.Equal(t, at(t, set, "spec", "replicas"), l.Cluster.RaftExpect)
	require.Equal(t, []string{at(t, services[0], "metadata", "name").(string) + ":7946"},
		l.Cluster.Members)
	for name, port := range map[string]int{
		"gossip": l.Cluster.BindPort, "raft": l.Cluster.RaftPort,
		"grpc": l.Cluster.GRPCPort,
	} {
		require.Equal(t, port, ports[name])
	}
	grace := at(t, pod, "terminationGracePeriodSeconds").(int)
	require.Greater(t, float64(grace), l.DrainTimeout.Seconds()+3,
		"draining fits into the time that Kubernetes gives")
	return byKind
}

// named returns the document of a kind with a name, or nil.
func named(t *testing.T, text, kind string, name any) object {
	t.Helper()
	for _, d := range documents(t, text) {
		if d["kind"] == kind && (name == nil || at(t, d, "metadata", "name") == name) {
			return d
		}
	}
	return nil
}

// mountedFiles returns the files that a node gets from the ConfigMaps and Secrets in manifests, by
// their paths.
func mountedFiles(t *testing.T, text string) map[string]string {
	t.Helper()
	pod := at(t, named(t, text, "StatefulSet", nil), "spec", "template", "spec")
	directories := make(map[any]string)
	for _, mount := range at(t, pod, "containers", 0, "volumeMounts").([]any) {
		directories[at(t, mount, "name")] = at(t, mount, "mountPath").(string) + "/"
	}
	files := make(map[string]string)
	add := func(volume, contents any, isBase64 bool) {
		byName, _ := contents.(object)
		for name, content := range byName {
			data := []byte(content.(string))
			if isBase64 {
				var err error
				data, err = base64.StdEncoding.DecodeString(content.(string))
				require.NoError(t, err)
			}
			files[directories[at(t, volume, "name")]+name] = string(data)
		}
	}
	for _, volume := range at(t, pod, "volumes").([]any) {
		if from := volume.(object)["configMap"]; from != nil {
			add(volume, named(t, text, "ConfigMap", at(t, from, "name"))["data"], false)
		}
		if from := volume.(object)["secret"]; from != nil {
			source := named(t, text, "Secret", at(t, from, "secretName"))
			add(volume, source["stringData"], false)
			add(volume, source["data"], true)
		}
	}
	return files
}

func TestKubernetes(t *testing.T) {
	text, err := os.ReadFile("kubernetes/shoal.yaml")
	require.NoError(t, err)
	requireKubernetes(t, string(text))
}

// environment returns the environment of a service in a Compose file, with the additions of further
// files.
func environment(t *testing.T, service string, files ...string) (env []string) {
	t.Helper()
	all := make(map[string]string)
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		var f struct {
			Services map[string]struct{ Environment map[string]string }
			Volumes  object
		}
		require.NoError(t, yaml.Unmarshal(text, &f))
		maps.Copy(all, f.Services[service].Environment)
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if strings.HasPrefix(all[name], "${SHOAL_CLUSTER_SECRET:?") {
			all[name] = secret
		}
		if name == "SHOAL_CONF" { // a volume puts the file there
			all[name] = "docker/" + filepath.Base(all[name])
		}
		env = append(env, name+"="+strings.ReplaceAll(all[name], "${SHOAL_TOKEN:-}", "t"))
	}
	return env
}

func TestCompose(t *testing.T) {
	for _, name := range []string{"shoal1", "shoal2", "shoal3"} {
		l := requireGood(t, "", environment(t, name, "docker/compose.yml")...)
		require.Equal(t, name, l.Cluster.NodeName)
		require.Contains(t, l.Cluster.Members, name+":7946")
		require.Equal(t, len(l.Cluster.Members), l.Cluster.RaftExpect)
		require.Equal(t, secret, l.Cluster.Secret)
		require.Equal(t, "disk", l.Storage)
		l = requireGood(t, "", environment(t, name, "docker/compose.yml",
			"docker/compose.redis.yml")...)
		require.Equal(t, "redis", l.Storage)
		require.Equal(t, "redis:6379", l.Redis.Options.Addr)
		require.NotEmpty(t, l.Cluster.Name)
	}
}

// Builds that run at the same time and have the same tag fail with "image already exists".
func TestComposeBuildsTheImageOnce(t *testing.T) {
	text, err := os.ReadFile("docker/compose.yml")
	require.NoError(t, err)
	builds := 0
	for name, service := range at(t, documents(t, string(text))[0], "services").(object) {
		if service.(object)["build"] != nil {
			builds++
		}
		require.Equal(t, "never", at(t, service, "pull_policy"), "%s: no registry has it", name)
	}
	require.Equal(t, 1, builds)
}

// What git ignores is local, such as data and the secret of Compose, and must stay out of a build.
func TestDockerIgnoresWhatGitIgnores(t *testing.T) {
	git, err := os.ReadFile("../../.gitignore")
	require.NoError(t, err)
	docker, err := os.ReadFile("../../.dockerignore")
	require.NoError(t, err)
	for pattern := range strings.FieldsSeq(string(git)) {
		require.Contains(t, string(docker), "\n**/"+strings.TrimSuffix(pattern, "/")+"\n")
	}
}

// The Dockerfile provides everything that the other files use. This test does not build the image.
func TestDockerfile(t *testing.T) {
	text, err := os.ReadFile("docker/Dockerfile")
	require.NoError(t, err)
	for _, line := range []string{
		"CGO_ENABLED=0", "FROM scratch", "USER 65532:65532",
		`ENTRYPOINT ["/shoal"]`, "./cmd/shoal ./cmd/shoalctl",
		"COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/",
		"go run ./packaging/notices -out /out/doc", "COPY --from=build /out/doc /usr/share/doc/shoal",
	} {
		require.Contains(t, string(text), line)
	}
}

// A tag such as latest lets a node keep an earlier image, which exits at a key that it does not know.
func TestImageHasTheTagOfThisRelease(t *testing.T) {
	changelog, err := os.ReadFile("../../CHANGELOG.md")
	require.NoError(t, err)
	release := regexp.MustCompile(`(?m)^## (\S+)$`).FindStringSubmatch(string(changelog))[1]
	for path, want := range map[string]string{
		"helm/shoal/Chart.yaml": "version: " + release + ".0\nappVersion: \"" + release + `"`,
		"kubernetes/shoal.yaml": "image: shoal:" + release + "\n",
		"docker/Dockerfile":     "-t shoal:" + release + " ",
		"../../docs/cluster.md": "-t shoal:" + release + " ",
	} {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Contains(t, string(text), want, path)
	}
}

type object = map[string]any

// documents parses a YAML file with several documents.
func documents(t *testing.T, text string) (all []object) {
	t.Helper()
	for d := yaml.NewDecoder(strings.NewReader(text)); ; {
		var o object
		if d.Decode(&o) != nil {
			break
		}
		if o != nil {
			all = append(all, o)
		}
	}
	require.NotEmpty(t, all)
	return all
}

// at returns the value at a path of keys and list indices.
func at(t *testing.T, v any, path ...any) any {
	t.Helper()
	for i, p := range path {
		switch key := p.(type) {
		case string:
			o, ok := v.(object)
			require.True(t, ok, "%v has no %v", path[:i], p)
			v = o[key]
		case int:
			l, ok := v.([]any)
			require.True(t, ok && key < len(l), "%v has no %v", path[:i], p)
			v = l[key]
		}
		require.NotNil(t, v, "%v", path[:i+1])
	}
	return v
}
