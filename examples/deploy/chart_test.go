//go:build integration

package deploy_test

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

// values parses values of the chart, and adds those that it requires.
func values(t *testing.T, text string) object {
	t.Helper()
	all := object{"token": object{"value": "t"}, "clusterSecret": object{"value": secret}}
	require.NoError(t, yaml.Unmarshal([]byte(text), &all))
	return all
}

func TestHelmGivesAPodFiles(t *testing.T) {
	t.Parallel()
	key := filepath.Join(t.TempDir(), "gossip.key")
	require.NoError(t, os.WriteFile(key, []byte("first\n  second\n"), 0o600))
	text := helm(t, "template", "test", "helm/shoal", "--set", "token.value=t",
		"--set", "clusterSecret.value=none", "--set-file", `files.gossip\.key=`+key,
		"--set", "config.cluster.gossip-key-file=/etc/shoal-files/gossip.key")
	require.Equal(t, "first\n  second\n", mountedFiles(t, text)["/etc/shoal-files/gossip.key"])
}

func TestHelmKeepsPasswordsInSecrets(t *testing.T) {
	t.Parallel()
	text := render(t, values(t, `config: {storage-url: "redis://:hunter2@redis:6379"}`))
	require.Contains(t, mountedFiles(t, text)["/etc/shoal/shoal.yml"], "hunter2")
	for _, d := range documents(t, text) {
		if d["kind"] != "Secret" {
			document, err := yaml.Marshal(d)
			require.NoError(t, err)
			require.NotContains(t, string(document), "hunter2")
		}
	}
}

func TestHelmPassesValuesToThePod(t *testing.T) {
	t.Parallel()
	given := values(t, `
imagePullSecrets: [{name: registry}]
nodeSelector: {disk: ssd}
tolerations: [{key: brokers, operator: Exists, effect: NoSchedule}]
topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule}]
priorityClassName: high
serviceAccountName: broker
initContainers: [{name: prepare, image: tools}]
extraContainers: [{name: proxy, image: proxy}]
extraEnv: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}]
extraEnvFrom: [{secretRef: {name: passwords}}]
extraVolumes: [{name: nodes, secret: {secretName: nodes}}]
extraVolumeMounts: [{name: nodes, mountPath: /etc/nodes}]
podSecurityContext: {runAsNonRoot: true}
securityContext: {readOnlyRootFilesystem: true}
podLabels: {team: 7}
podAnnotations: {example.org/inject: true}
service:
  type: LoadBalancer
  loadBalancerSourceRanges: [192.0.2.0/24]
  externalTrafficPolicy: Local
  extraPorts: [{name: quic, port: 14567, protocol: UDP}]`)
	text := render(t, given)
	template := at(t, named(t, text, "StatefulSet", "test"), "spec", "template")
	require.Equal(t, "7", at(t, template, "metadata", "labels", "team"))
	require.Equal(t, "true", at(t, template, "metadata", "annotations", "example.org/inject"))
	pod := at(t, template, "spec")
	for _, key := range []string{
		"imagePullSecrets", "nodeSelector", "tolerations", "topologySpreadConstraints",
		"priorityClassName", "serviceAccountName", "initContainers",
	} {
		require.Equal(t, given[key], at(t, pod, key))
	}
	require.Equal(t, given["podSecurityContext"], at(t, pod, "securityContext"))
	require.Subset(t, at(t, pod, "volumes"), given["extraVolumes"])
	require.Subset(t, at(t, pod, "containers"), given["extraContainers"])
	node := at(t, pod, "containers", 0)
	require.Equal(t, given["securityContext"], at(t, node, "securityContext"))
	require.Equal(t, given["extraEnvFrom"], at(t, node, "envFrom"))
	require.Subset(t, at(t, node, "env"), given["extraEnv"])
	require.Subset(t, at(t, node, "volumeMounts"), given["extraVolumeMounts"])
	service := at(t, named(t, text, "Service", "test"), "spec")
	for _, key := range []string{"loadBalancerSourceRanges", "externalTrafficPolicy"} {
		require.Equal(t, at(t, given, "service", key), at(t, service, key))
	}
	require.Subset(t, at(t, service, "ports"), at(t, given, "service", "extraPorts"))
}

// With --reuse-values, helm takes the defaults of the installed chart in place of the new ones.
func TestHelmWorksWithTheDefaultsOfAnEarlierChart(t *testing.T) {
	t.Parallel()
	chart := t.TempDir()
	require.NoError(t, os.CopyFS(chart, os.DirFS("helm/shoal")))
	earlier, err := os.ReadFile("testdata/values-0.7.yaml")
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(chart, "values.yaml"), earlier, 0o600))
	given := values(t, "service: {type: LoadBalancer}")
	require.Equal(t, render(t, given),
		helm(t, "template", "test", chart, "--values", valuesFile(t, given)))
}

func TestHelmWarnsOfAServiceThatAcceptsEveryClient(t *testing.T) {
	t.Parallel()
	const users = "mqtt: {sources: [users]}, sources: {users: {type: builtin}}"
	const everybody = "config: {mqtt: {sources: [anonymous]}}\n"
	warning := regexp.MustCompile(`WARNING: .* accepts every client.* on these ports: (.*)\.`)
	for text, open := range map[string]string{
		"":                              "",
		"config: {" + users + "}":       "",
		"tls: {existingSecret: certs}":  "",
		"config: {auth: {acl-file: a}}": "",

		"config: {auth: {way: 0}}":                                 "mqtt ws",
		everybody:                                                  "mqtt ws",
		everybody + "service: {type: NodePort}":                    "mqtt ws",
		everybody + "service: {type: ClusterIP}":                   "",
		"config: {mqtt: {ws: '', sources: [anonymous]}}":           "mqtt",
		everybody + "tls: {existingSecret: certs, clientCA: true}": "",

		"config: {auth: {password-file: p}}":                        "",
		"config: {auth: {password-file: p, allow-anonymous: true}}": "mqtt ws",

		"config: {mqtt: {sources: [a, anonymous]}, sources: {a: {type: builtin}}}":  "mqtt ws",
		"config: {mqtt: {sources: [guests]}, sources: {guests: {type: anonymous}}}": "mqtt ws",

		"config: {" + users + ", listeners: [{address: 'tcp://:1884', sources: [anonymous]}]}": "",
		"config: {" + users + ", listeners: [{address: 'tcp://:1884', sources: [anonymous]}]}\n" +
			"service: {type: LoadBalancer, extraPorts: [{name: more, port: 1884}]}": "more",
	} {
		given := object{"service": object{"type": "LoadBalancer"}}
		maps.Copy(given, values(t, text))
		notes := helm(t, "install", "test", "helm/shoal", "--dry-run=client",
			"--values", valuesFile(t, given))
		var ports string
		if match := warning.FindStringSubmatch(notes); match != nil {
			ports = match[1]
		}
		require.Equal(t, open, ports, text)
	}
}

func TestHelmNamesAMistakenValue(t *testing.T) {
	t.Parallel()
	for text, said := range map[string]string{
		"extraEnv: {PASSWORD: secret}":           "extraEnv must be a list of objects",
		"imagePullSecrets: [registry]":           "imagePullSecrets must be a list of objects",
		"files: {users: {yml: text}}":            "files.users is not a text",
		"files: {certs/ca.pem: text}":            "files.certs/ca.pem: the name of a file",
		"service: {extraPorts: [{port: 1}]}":     "service.extraPorts[0] needs a name and a port",
		"podLabels: {app.kubernetes.io/name: x}": "podLabels: the services find the pods",
	} {
		_, err := tryHelm(t, "template", "test", "helm/shoal",
			"--values", valuesFile(t, values(t, text)))
		require.ErrorContains(t, err, said)
	}
}

// The values in docs/cluster.md give a configuration that the server accepts.
func TestHelmValuesOfTheGuide(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/cluster.md")
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "### Users, passwords and files with the chart")
	section, _, _ = strings.Cut(section, "\n### ")
	examples := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(section, -1)
	require.NotEmpty(t, examples)
	volume := t.TempDir() // stands for the Secret that the guide creates
	for _, file := range regexp.MustCompile(`--from-file=(\S+)`).FindAllStringSubmatch(section, -1) {
		require.NoError(t, os.WriteFile(filepath.Join(volume, file[1]), nil, 0o600))
	}
	for _, example := range examples {
		given := values(t, strings.ReplaceAll(example[1], "/etc/nodes", volume))
		requireGood(t, mountedFiles(t, render(t, given))["/etc/shoal/shoal.yml"],
			"POD_NAME=shoal-0", "POD_IP=10.1.2.3", "INFO_TOKEN=t", "CLUSTER_SECRET="+secret)
	}
}
