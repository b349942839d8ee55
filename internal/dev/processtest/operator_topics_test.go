//go:build integration

package processtest

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/packets"
)

func TestDelayedMessagesAndOldFirmware(t *testing.T) {
	t.Parallel()
	hash, err := password.Make(password.Mosquitto, []byte("pw"))
	require.NoError(t, err)
	users := write(t, "users.yml", `
groups: {old: {rules: [{allow: both, topic: "#"}]}}
users: {ann: {groups: [old], password: `+hash+`}}`)
	ports := programtest.FreePorts(t, 2)
	s := &server{t: t, tcp: ports[0], http: fmt.Sprint("127.0.0.1:", ports[1])}
	conf := write(t, "shoal.yml", fmt.Sprintf(`
sources: {staff: {type: file, path: %s}}
listeners: [{address: "tcp://127.0.0.1:%d", sources: [staff]}]
delayed: {enabled: true}
rewrites: [{client: cmd/#, broker: commands/%%c/#, for: {groups: [old]}}]
subscriptions: [{filter: cmd/#, for: {listeners: ["tcp://127.0.0.1:%[2]d"]}}]
`, users, s.tcp))
	args := []string{"-conf", conf, "-data-dir", t.TempDir(), "-http", s.http}
	s.Process = shoal.Start(t, args...)
	s.Await(t, started)
	device := s.connect("d1")
	require.Equal(t, packets.Success, device.Publish(1, "$delayed/3600:k/cmd/later", "in an hour"))
	s.ctl(0, "publish", "$delayed/0/commands/d1/now", "at once")
	device.ExpectPublish("cmd/now", "at once")
	require.Contains(t, s.ctl(0, "explain", "d1", "commands/d1/now"), `"cmd/now"`)

	s.Kill()
	s.Process = shoal.Start(t, args...)
	s.Await(t, started)
	row := regexp.MustCompile(`(\w{24}) .* commands/d1/later .* d1 +k +.*in an hour`).
		FindStringSubmatch(s.ctl(0, "delayed", "--payloads"))
	require.NotNil(t, row)
	s.ctl(0, "delayed", "cancel", row[1], "-y")
	require.NotContains(t, s.ctl(0, "delayed"), row[1])
	s.Interrupt(t)

	status, _, stderr := shoal.Output(t, "", "-check", "-conf", write(t, "wrong.yml", `
rewrites:
  - {client: a/+, broker: b}
subscriptions:
  - {filter: a, for: {listeners: [tcp]}}`))
	require.NotZero(t, status)
	require.Regexp(t, `wrong.yml:3.*the same wildcards`, stderr)
	require.Regexp(t, `wrong.yml:5.*no listener has the address "tcp"`, stderr)
	_, _, stderr = shoal.Output(t, "", "-check", "-conf", write(t, "wrong.yml", `
delayed: {enabled: true}
rewrites: [{client: a, broker: $delayed/1/b}]`))
	require.Contains(t, stderr, "cannot delay a message")
}

func TestSparkplugKeys(t *testing.T) {
	t.Parallel()
	s := start(t, "-conf", write(t, "shoal.yml", "sparkplug: {enabled: true, prefixes: [sites/+]}"))
	s.Await(t, started)
	edge := s.connect("edge")
	edge.Publish(0, "spBv1.0/G1/NBIRTH/E1", "birth")
	edge.Publish(0, "sites/7/spBv1.0/G1/NBIRTH/E1", "birth")
	s.awaitOutput(`\$sparkplug/certificates/spBv1.0/G1/NBIRTH/E1`, "retained", "$sparkplug/#")
	s.awaitOutput(`sites/7/_sparkplug/certificates/spBv1.0/G1/NBIRTH/E1`, "retained", "sites/#")
	for settings, want := range map[string]string{
		"sparkplug: {all-tenants: true}":              "sparkplug.enabled",
		"sparkplug: {enabled: true, prefixes: [a/#]}": `wrong.yml:1.*"a/#" is invalid`,
	} {
		status, _, stderr := shoal.Output(t, "", "-check", "-conf", write(t, "wrong.yml", settings))
		require.NotZero(t, status, settings)
		require.Regexp(t, want, stderr, settings)
	}
}
