package admin_test

import (
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// odd is a ClientID that needs escaping everywhere.
const odd = `../a b/<i>&?%#"`

// scene is a cluster of three nodes with a handler on the first, and the client odd on the second.
type scene struct {
	*face
	c      *clustertest.Cluster
	client *mqtttest.Client
	names  []string
	left   bool
}

// TestEveryRoute uses each route at least once with success, so that each is checked against the
// OpenAPI document.
func TestEveryRoute(t *testing.T) {
	done := new(sync.Map)
	scenes := map[string]func(*testing.T, *scene){
		"rules":   tryRules,
		"clients": tryClients, "messages": tryMessages, "streams": tryStreams, "nodes": tryNodes,
		"inventory": tryInventory, "history": tryHistory, "rebalance": tryRebalance,
		"topic metrics": tryTopicMetrics, "delayed": tryDelayed, "dead letters": tryDeadLetters,
		"backup": tryBackup, "comqtt": tryComqtt, "comqtt cluster": tryComqttCluster, "users": tryUsers,
		"built-in users": tryBuiltinUsers, "tenants": tryTenants, "histories": tryHistories,
		"consumers": tryConsumers, "bans": tryBans,
	}
	ran := 0
	for name, try := range scenes {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &scene{c: clustertest.New(t, 3)}
				s.face = newFace(t, admin.Config{
					Broker: s.c.Node(0).Broker(), Users: oneUser{}, Leave: func() { s.left = true },
					User:        func(_, password string) bool { return password == "password" },
					SetPassword: func(_, _ string) error { return nil },
				})
				s.done = done
				for i := range 3 {
					s.names = append(s.names, s.c.Node(i).Name)
				}
				time.Sleep(10 * time.Second) // until all nodes vote
				s.client = connect(t, s.c.Dial(t, 1), odd)
				s.client.Subscribe(1, "plant/+/temp", "$share/g/jobs")
				try(t, s)
				ran++
			})
		})
	}
	for _, r := range routes(t) {
		_, ok := done.Load(r.Pattern)
		require.True(t, ok || ran < len(scenes), "no test has used %s", r.Pattern)
	}
}

var (
	oddQuery = "client_id=" + url.QueryEscape(odd)
	oddField = fmt.Sprintf(`"client_id":%q`, odd)
)

func tryClients(t *testing.T, s *scene) {
	for _, id := range []string{"a", "b"} {
		connect(t, s.c.Dial(t, 2), id).Disconnect()
	}
	synctest.Wait()
	var found []string
	for cursor := "?limit=2"; ; {
		page := parse[adminapi.Page[adminapi.Client]](t, s.ok("GET /api/v2/clients"+cursor, ""))
		for _, c := range page.Items {
			found = append(found, c.ClientID+" "+c.Node+" "+c.State)
		}
		cursor = "?limit=2&cursor=" + page.Next
		if page.Next == "" {
			break
		}
	}
	require.Equal(t, []string{
		odd + " " + s.names[1] + " connected", "a " + s.names[2] + " disconnected",
		"b " + s.names[2] + " disconnected",
	}, found)
	require.NotContains(t, s.ok("GET /api/v2/clients?state=disconnected&search=ANN", "", `"a"`), "..")
	s.ok("GET /api/v2/client?payloads=true&"+oddQuery, "", `"protocol":"5.0"`, `"user":"ann"`,
		`"filter":"plant/+/temp"`, `"payload":"secret will"`)
	s.ok("GET /api/v2/subscriptions?topic=plant/1/temp", "", `"filter":"plant/+/temp"`)
	s.ok("GET /api/v2/filters?search=temp", "", `"nodes":{"`+s.names[1]+`":1}`)
	s.ok("GET /api/v2/groups", "", `"name":"$share/g/jobs"`, `"connected":1`)

	s.ok("POST /api/v2/client/subscriptions", `{"client_id":"a","filter":"q","qos":1}`)
	s.ok("POST /api/v2/publish", `{"topic":"q","qos":1,"payload_base64":"/wA="}`)
	s.ok("GET /api/v2/client/messages?client_id=a&payloads=1", "", `"payload_base64":"/wA="`)
	s.ok("DELETE /api/v2/client/messages?client_id=a", "", `{"count":1}`)
	s.ok("DELETE /api/v2/client/subscriptions?client_id=a&filter=q", "")
	s.expect(http.StatusNotFound, "DELETE /api/v2/client/subscriptions?client_id=a&filter=q", "")
	s.expect(http.StatusConflict, "POST /api/v2/client/disconnect", `{"client_id":"a"}`)
	s.ok("DELETE /api/v2/client?client_id=a", "")
	s.expect(http.StatusNotFound, "GET /api/v2/client?client_id=a", "")
	s.ok("POST /api/v2/client/disconnect", `{`+oddField+`,"reason_code":137,"reason":"later"}`)
	require.Equal(t, "later",
		s.client.ExpectDisconnect(packets.ServerBusy).Properties.ReasonString.Value)

	s.ok("POST /api/v2/bans", `{"address":"192.0.2.77/24","seconds":60}`, `"192.0.2.0/24"`, `"until"`)
	s.ok("GET /api/v2/bans", "", `"192.0.2.0/24"`)
	s.ok("DELETE /api/v2/bans?address=192.0.2.0/24", "")
	s.expect(http.StatusNotFound, "DELETE /api/v2/bans?address=192.0.2.0/24", "")
	s.ok("GET /api/v2/actions", "", `"by":"olga"`, `"action":"delete session"`, "there is no such ban")
	require.NotContains(t, s.log.String(), "255", "a payload is not logged")
}

func tryMessages(t *testing.T, s *scene) {
	s.ok("POST /api/v2/publish", `{"topic":"plant/1/temp","payload":"21","qos":1,"retain":true,
		"content_type":"text/plain","user_properties":[{"name":"k","value":"v"}]}`)
	require.Equal(t, []packets.UserProperty{{Key: "k", Value: "v"}},
		s.client.ExpectPublish("plant/1/temp", "21").Properties.UserProperties)
	for _, topic := range []string{"plant/1/hum", "plant/2/hum"} {
		s.ok("POST /api/v2/publish", `{"topic":"`+topic+`","payload":"x","qos":1,"retain":true}`)
	}
	s.ok("GET /api/v2/retained?filter=plant/1/temp&payloads=true", "", `"payload":"21"`, "text/plain")
	s.ok("GET /api/v2/retained/levels?prefix=plant/", "", `"topic":"plant/1"`, `"messages":2`)
	s.ok("GET /api/v2/retained/count?filter=plant/1/%23", "", `{"count":2}`)
	s.ok("DELETE /api/v2/retained?filter=plant/1/%23", "", `{"count":2}`)
	s.ok("GET /api/v2/retained/count?filter=%23", "", `{"count":1}`)
	s.ok("GET /api/v2/explain?topic=plant/1/temp&qos=0&"+oddQuery, "", `"verdict":"delivered"`, `"qos":0`)
	s.ok("GET /api/v2/explain?topic=plant/1/tmep&"+oddQuery, "", `"nearest":"plant/+/temp"`)
	s.ok("GET /api/v2/explain?topic=t&client_id=nobody", "", `"cause":"no_session"`)
}

func tryStreams(t *testing.T, s *scene) {
	for _, path := range []string{
		"trace?payload_bytes=10&seconds=40&" + oddQuery, "watch?seconds=40&filter=plant/%23",
	} {
		time.AfterFunc(5*time.Second, func() {
			_ = s.c.Node(2).Broker().Publish(t.Context(), // the stream shows whether it has worked
				shoal.Message{TopicName: "plant/1/temp", Payload: []byte("21")})
		})
		text := s.ok("GET /api/v2/"+path, "", `"payload":"21"`, `{"kind":"alive"}`)
		require.True(t, strings.HasPrefix(text, `{"kind":"started"}`), text)
		require.True(t, strings.HasSuffix(text, `{"kind":"ended"}`+"\n"), text)
	}
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() { s.ok("GET /api/v2/watch?seconds=1&filter=a", "") })
		synctest.Wait()
	}
	s.expect(http.StatusTooManyRequests, "GET /api/v2/watch?filter=a", "")
	wg.Wait()
}

func tryNodes(_ *testing.T, s *scene) {
	s.ok("GET /api/v2/status", "", `"health":"ok"`, `"connected":1`)
	s.expect(http.StatusConflict, "DELETE /api/v2/node?node="+s.names[2], "")
	s.expect(http.StatusNotFound, "DELETE /api/v2/node?node=other", "")
	s.c.Kill(2)
	time.Sleep(30 * time.Second)
	s.ok("GET /api/v2/status", "", `"health":"degraded"`, `"state":"missing"`)
	s.ok("DELETE /api/v2/node?node="+s.names[2], "")
	time.Sleep(5 * time.Second)
	require.NotContains(s.t, s.ok("GET /api/v2/status", ""), "missing")
	s.ok("POST /api/v2/node/drain", `{"node":"`+s.names[1]+`"}`)
	s.client.ExpectDisconnect(packets.UseAnotherServer)
	s.ok("GET /api/v2/status", "", `"state":"draining"`)
}

func tryBackup(t *testing.T, s *scene) {
	const levelAt = len("shoal backup\n") + 5 // behind the length and the kind of the first record
	require.Equal(t, byte(release.FormatLevel), s.ok("GET /api/v2/backup", "")[levelAt])
	s.ok("POST /api/v2/publish", `{"topic":"r","payload":"x","qos":1,"retain":true}`)
	backup := s.ok("GET /api/v2/backup", "")
	s.expect(http.StatusConflict, "POST /api/v2/restore", backup)
	single := newFace(t, admin.Config{Broker: broker(t)})
	single.done = s.done
	single.expect(http.StatusBadRequest, "POST /api/v2/restore", backup[:len(backup)-1])
	single.ok("POST /api/v2/restore", backup, `"sessions":1`, `"retained":1`)
	single.ok("GET /api/v2/client?"+oddQuery, "", `"subscriptions":2`)
}

func tryComqtt(t *testing.T, s *scene) {
	for i := range 25 {
		connect(t, s.c.Dial(t, 0), fmt.Sprintf("own%02d", i)).Subscribe(1, "a/b")
	}
	const mqtt = "/api/v1/mqtt"
	s.ok("GET "+mqtt+"/config", "", `"Capabilities":{`)
	s.ok("GET "+mqtt+"/stat/overall", "", `"clients_connected":25`)
	require.Equal(t, "25\n", s.ok("GET "+mqtt+"/stat/online", ""))
	s.ok("GET "+mqtt+"/clients", "", `"own19"`, `"total":25,"page":1,"page_size":20`)
	second := s.ok("GET "+mqtt+"/clients?page=2&unknown=1", "", `"own20"`, `"total":25,"page":2`)
	require.Equal(t, 5, strings.Count(second, `"id"`))
	s.ok("GET "+mqtt+"/clients?search=OWN1&page_size=1000", "", `"total":10,"page":1,"page_size":100`)
	require.Len(t, parse[object](t, s.ok("GET "+mqtt+"/clients/own03", "",
		`"topic_filters":["a/b"],"protocol_version":5`, `"will_payload":"secret will"`)), 15)
	s.expect(http.StatusNotFound, "GET "+mqtt+"/clients/"+url.PathEscape(odd), "", `"client not found"`)
	require.JSONEq(t, `[{"filter":"a/b","count":25}]`, s.ok("GET "+mqtt+"/subscriptions", ""))
	s.ok("GET "+mqtt+"/topics", "", `{"name":"b","subscribers":25,"children":[]}`)

	for _, topic := range []string{"x/y", "x//y", "x/../y"} {
		message := `{"topic_name":"` + topic + `","payload":"p","retain":true,"qos":1}`
		require.JSONEq(t, message, s.ok("POST "+mqtt+"/message", message))
	}
	s.ok("GET "+mqtt+"/retained?search=//", "", `"topic":"x//y","payload":"p","qos":1`, `"total":1`)
	s.expect(http.StatusBadRequest, "DELETE "+mqtt+"/retained/x/%23", "")
	s.ok("DELETE "+mqtt+"/retained/x//y", "", `{"topic":"x//y"}`)
	s.ok("DELETE "+mqtt+"/retained/x/../y", "", `{"topic":"x/../y"}`)
	s.ok("GET "+mqtt+"/retained", "", `"topic":"x/y"`, `"total":1`)
	s.ok("DELETE "+mqtt+"/retained/x/y", "")

	require.Equal(t, "[]\n", s.ok("GET "+mqtt+"/blacklist", ""))
	s.ok("POST "+mqtt+"/blacklist/absent", "", `"absent"`)
	s.ok("GET "+mqtt+"/blacklist", "", `["absent"]`)
	s.ok("DELETE "+mqtt+"/blacklist/absent", "", `"absent"`)
	s.ok("POST "+mqtt+"/clients/"+url.PathEscape(odd)+"/disconnect", "")
	s.client.ExpectDisconnect(packets.AdministrativeAction)
	s.expect(http.StatusNotFound, "POST "+mqtt+"/clients/nobody/disconnect", "")
}

func tryComqttCluster(t *testing.T, s *scene) {
	const cluster = "/api/v1/cluster"
	type told = []struct{ Data, Err string }
	s.ok("GET /api/v1/node/config", "", `"node-name":"`+s.names[0]+`"`)
	for _, n := range parse[[]admin.Node](t, s.ok("GET "+cluster+"/nodes", "")) {
		require.Regexp(t, `^\d+$`, n.Tags["raft-port"])
	}
	require.Equal(t, told{{"0\n", ""}, {"1\n", ""}, {"0\n", ""}},
		parse[told](t, s.ok("GET "+cluster+"/stat/online", "")), "no node has an info listener")
	require.Len(t, parse[object](t, parse[told](t, s.ok("GET "+cluster+"/stat/overall", ""))[2].Data), 21)
	s.ok("GET "+cluster+"/clients", "", `"node":"`+s.names[1]+`"`)
	answers := parse[told](t, s.ok("GET "+cluster+"/clients/"+url.PathEscape(odd), ""))
	require.Equal(t, odd, parse[object](t, answers[1].Data)["id"])
	require.Equal(t, "client not found", answers[0].Err)
	s.ok("GET "+cluster+"/subscriptions", "", `"data":[]`, `{"filter":"plant/+/temp","count":1}`)
	s.ok("POST /api/v1/mqtt/message", `{"topic_name":"r","payload":"p","retain":true,"qos":1}`)
	require.Len(t, parse[[]object](t, s.ok("GET "+cluster+"/retained", "", `"node"`)), 1)
	require.Len(t, parse[told](t, s.ok("POST "+cluster+"/blacklist/x", "")), 3)
	require.Len(t, s.c.Node(2).Broker().Bans(), 1)
	s.ok("DELETE "+cluster+"/blacklist/x", "")
	require.Empty(t, s.c.Node(2).Broker().Bans())
	for _, line := range []string{"POST " + cluster + "/nodes", "POST " + cluster + "/peers"} {
		s.ok(line, `{"name":"`+s.names[1]+`","addr":"192.0.2.1:7946"}`)
		s.expect(http.StatusNotImplemented, line, `{"name":"new","addr":"192.0.2.1:7946"}`, "-members")
	}
	s.c.Kill(2)
	time.Sleep(30 * time.Second)
	s.ok("DELETE "+cluster+"/peers/"+s.names[2], "")
	s.expect(http.StatusBadRequest, "DELETE /api/v1/node/"+s.names[1], "")
	require.False(t, s.left)
	s.ok("DELETE /api/v1/node/"+s.names[0], "")
	require.True(t, s.left)
}

// oneUser is a UserStore that has only ann, and forgets changes. The tests of the programs use Redis.
type oneUser struct{}

func known(name string) error { return map[bool]error{false: fs.ErrNotExist}[name == "ann"] }

func (oneUser) Users(context.Context) (map[string]bool, error) {
	return map[string]bool{"ann": true}, nil
}

func (oneUser) AddUser(_ context.Context, name, _ string, _ bool) error {
	return map[bool]error{true: fs.ErrExist}[name == "ann"]
}

func (oneUser) ChangeUser(_ context.Context, name, _ string, allow *bool) (bool, error) {
	return allow == nil || *allow, known(name)
}

func (oneUser) Rules(context.Context, string) (map[string]string, error) {
	return map[string]string{"a/#": "3", "b": "{}"}, nil
}
func (oneUser) DeleteUser(_ context.Context, name string) error        { return known(name) }
func (oneUser) SetRule(_ context.Context, name, _ string, _ int) error { return known(name) }
func (oneUser) DeleteRule(_ context.Context, name, _ string) error     { return known(name) }

func tryUsers(t *testing.T, s *scene) {
	const users = "/api/v1/auth/users"
	s.ok("GET "+users, "", `[{"username":"ann","allow":true}]`)
	require.JSONEq(t, `{"username":"bob","allow":true}`,
		s.ok("POST "+users, `{"username":"bob","password":"hush","allow":true}`))
	s.expect(http.StatusConflict, "POST "+users, `{"username":"ann","password":"hush"}`)
	s.ok("PUT "+users+"/ann", `{"password":"hush","allow":false}`, `"allow":false`)
	require.NotContains(t, s.log.String(), "hush")
	s.ok("GET "+users+"/ann/acl", "", `{"topic":"a/#","access":3},{"topic":"b","access":-1,"rule":"{}"}`)
	for _, line := range []string{"POST " + users + "/ann/acl", "PUT " + users + "/ann/acl"} {
		s.ok(line, `{"topic":"a/#","access":0}`)
		s.expect(http.StatusBadRequest, line, `{"topic":"a/#"}`)
		s.expect(http.StatusBadRequest, line, `{"topic":"a/#/b","access":1}`)
	}
	s.ok("DELETE "+users+"/ann/acl/a/%23", "", `{"topic":"a/#"}`)
	s.ok("DELETE "+users+"/ann", "")
	s.expect(http.StatusNotFound, "DELETE "+users+"/bob", "")
	newFace(t, admin.Config{Broker: s.c.Node(1).Broker()}).
		expect(http.StatusNotImplemented, "GET "+users, "", "only if they are in a source of the type redis")

	s.ok("GET /api/v2/caller", "", `"name":"olga","role":"operate","users":true`)
	s.ok("POST /dashboard/login", `{"username":"ann","password":"password"}`, `"role":"read"`)
	s.send("", "POST /dashboard/profile/password", `{"old_password":"password","new_password":"12345678"}`,
		func(r *http.Request) { r.SetBasicAuth("ann", "password") })
	s.ok("POST /dashboard/logout", "")
}

func TestMistakesAreNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFace(t, admin.Config{Broker: broker(t)})
		for _, tc := range [][3]string{
			{"GET /clients?serach=x", "", "serach"},
			{"GET /clients?limit=-1", "", "limit"},
			{"GET /clients?state=online", "", "connected"},
			{"GET /clients?address=192.0.2.1:1883", "", "without a port"},
			{"GET /clients?cursor=%21", "", "ursor"},
			{"GET /clients?search=%zz", "", "percent-encode"},
			{"GET /client", "", "client_id is missing"},
			{"GET /explain?client_id=c&topic=a/%23", "", "wildcard"},
			{"GET /explain?client_id=c&topic=a&qos=3", "", "qos"},
			{"GET /trace", "", "a filter"},
			{"GET /watch?filter=$share/g/a", "", "take messages away"},
			{"GET /watch?filter=a&seconds=3601", "", "at most 3600"},
			{"DELETE /retained", "", "filter is missing"},
			{"DELETE /retained?filter=a&filter=%23", "", "give it once"},
			{"DELETE /retained?filter=a/%23/b", "", "#"},
			{"DELETE /bans", "", "exactly one"},
			{"POST /bans", `{"user":"a","client_id":"b"}`, "exactly one"},
			{"POST /bans", `{"user":"a","seconds":-1}`, "seconds"},
			{"POST /publish", "", "empty"},
			{"POST /publish?topic=a", "{}", "not in the query"},
			{"POST /publish", `{"topic":"a"}{}`, "continues"},
			{"POST /publish", `{"topic":"a","retian":true}`, "retian"},
			{"POST /publish", `{"topic":"a/+"}`, "topic"},
			{"POST /publish", `{"topic":"a","qos":3}`, "qos"},
			{"POST /publish", `{"topic":"a","payload":"a","payload_base64":"YQ=="}`, "not both"},
			{"POST /publish", `{"topic":"a","response_topic":"a/#"}`, "response_topic"},
			{"POST /publish", `{"topic":"a","user_properties":[{"name":"\u0000"}]}`, "U+0000"},
			{"POST /bans", `{"user":"a","reason":"\u0000"}`, "U+0000"},
			{"POST /client/disconnect", `{"client_id":"c","reason_code":1}`, "0x"},
		} {
			f.expect(http.StatusBadRequest, strings.Replace(tc[0], " ", " /api/v2", 1), tc[1], tc[2])
		}
		f.expect(http.StatusRequestEntityTooLarge, "POST /api/v2/publish",
			`{"topic":"a","payload":"`+strings.Repeat("x", 1<<20)+`"}`)
	})
}

func TestPayloadThatIsCutWithinACharacter(t *testing.T) {
	data := []byte("a€")
	require.Equal(t, adminapi.Payload{UTF8: "a"}, adminapi.PayloadOf(data[:3], len(data)))
	require.Equal(t, adminapi.Payload{Binary: data[:3]}, adminapi.PayloadOf(data[:3], 3))
	require.Equal(t, adminapi.Payload{Binary: []byte{0xff}}, adminapi.PayloadOf([]byte{0xff}, 9))
	require.Equal(t, adminapi.Payload{}, adminapi.PayloadOf(nil, 9))
}
