//go:build integration

package realclientstest

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

var aclFiles = map[string]string{
	"empty":         "",
	"partly":        "user ann\ntopic read a/+/data\ntopic b/#\ntopic deny b/private/#\n",
	"anonymous":     "topic read a/#\ntopic write b/#\ntopic deny a/b/data\nuser ann\n",
	"order":         "pattern deny b/private/#\npattern #\nuser ann\ntopic read b/#\ntopic deny a/#\n",
	"patterns":      "pattern readwrite home/%u/#\npattern read dev/%c\npattern deny home/%c/x\n",
	"percent":       "pattern 100%/%%u\npattern write %x\nuser ann\ntopic home/%u/x\n",
	"quotes":        "user \"ann\"\ntopic #\nuser ann\ntopic read \"b\"\ntopic a/#\ntopic deny \"a\"\n",
	"comments":      "#\nuser ann # she\ntopic #\nuser ann\ntopic b/x\n",
	"one word":      "user ann\ntopic read\ntopic deny\n",
	"spaces":        "  user   ann  \n topic   read    my topic \t\n \t\nuser a/b\ntopic write \tb/x\r\n",
	"tab":           "user ann\ntopic b/#\ntopic deny\tb/x\ntopic read\ta\n",
	"dollar":        "user ann\ntopic #\ntopic $other/+\ntopic $share/g/b/#\ntopic $share/#\ntopic $share/x\n",
	"bridge states": "pattern $SYS/broker/connection/%c/state\n",
	"Latin-1":       "# caf\xe9\nuser j\xf6rg\ntopic #\nuser ann\ntopic caf\xe9\ntopic a\u200b\ntopic b/x\n",
	"twice":         "user ann\ntopic read b/#\nuser bob\ntopic a\nuser ann\ntopic deny b/x\ntopic write a\n",
	"many":          "user ann\n" + strings.Repeat("topic read c/d\n", 10_001) + "topic b/x\n",
}

var aclTopics = []string{
	"a", "a/b/data", "a/b/other", "b/x", "b/private/x", `"b"`, "read", "deny", "my topic",
	"home/ann/x", "home/a/b/x", "home/%u/x", "home//x", "dev/one", "dev/x/y", "100%/%ann", "%x",
	"$other/x", "$SYS/broker/connection/one/state",
}

// aclClients has user names and ClientIDs.
var aclClients = [][2]string{
	{"", "one"},
	{"ann", "one"},
	{"ann", "x/y"},
	{"ann", "+"},
	{"a/b", "ann"},
	{"#", "one"},
	{`"ann"`, "one"},
	{"ann # she", "one"},
}

// TestACLFilesMeanWhatTheyMeanToMosquitto compares what clients may publish and receive.
func TestACLFilesMeanWhatTheyMeanToMosquitto(t *testing.T) {
	longtest.Only(t, "mosquitto starts for each file")
	for name, text := range aclFiles {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "acl")
			text += "\nuser root\ntopic #\ntopic $other/#\ntopic $SYS/#\n"
			require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
			want := observeRights(t, startMosquitto(t, "acl_file "+path).tcp)
			rules, err := file.New(file.Config{MosquittoACL: path, Anonymous: true, NoWatch: true})
			require.NoError(t, err)
			defer func() { require.NoError(t, rules.Close()) }()
			at := startBroker(t, shoal.WithAuthenticator(rules), shoal.WithSessionsOfAnyPrincipal())
			require.Equal(t, want, observeRights(t, at.tcp))
			require.Contains(t, want, `["root" "last"] reads "a"`)
		})
	}
}

// observeRights returns a line for each topic that a client can publish to or receives.
func observeRights(t *testing.T, address string) (lines []string) {
	t.Helper()
	login := func(user, id string) *mqtttest.Client {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
		require.NoError(t, err)
		c := mqtttest.New(t, conn, packets.V5)
		p := &packets.Connect{ClientID: id, CleanStart: true}
		if user != "" {
			p.UserName = packets.Some(user)
		}
		c.Connect(p)
		return c
	}
	root := login("root", "root")
	for _, who := range append(slices.Clip(aclClients), [2]string{"root", "last"}) {
		c := login(who[0], who[1])
		for _, topic := range aclTopics {
			if !c.Publish(1, topic, "m").IsError() {
				lines = append(lines, fmt.Sprintf("%q writes %q", who, topic))
			}
		}
		c.Subscribe(0, "#", "$other/#", "$SYS/broker/connection/#")
		for _, topic := range aclTopics {
			root.Publish(1, topic, "m")
		}
		c.Quiesce()
		for _, p := range c.Stashed() {
			lines = append(lines, fmt.Sprintf("%q reads %q", who, p.TopicName))
		}
		c.Disconnect()
	}
	return lines
}
