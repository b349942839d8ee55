//go:build integration

package growthtest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/stretchr/testify/require"
)

// call returns the answer to a request for a path below /api/v2.
func (r *run) call(method, path, body string) []byte {
	status, answer := r.try(method, "/api/v2/"+path, body)
	if status/100 != 2 {
		r.Fatalf("%s %s: %d %s", method, path, status, answer)
	}
	return answer
}

// calls sends n requests. The format of the path or that of the body has their number.
func (r *run) calls(n int, method, path, body string) {
	for i := range n {
		if body == "" {
			r.call(method, fmt.Sprintf(path, i), "")
		} else {
			r.call(method, path, fmt.Sprintf(body, i))
		}
	}
}

// pages reads all pages of a list, and returns the number of items.
func (r *run) pages(path string) (items int) {
	for cursor := ""; ; {
		var page struct {
			Items []json.RawMessage
			Next  string
		}
		answer := r.call(http.MethodGet, path+"&limit=1000&cursor="+url.QueryEscape(cursor), "")
		require.NoError(r, json.Unmarshal(answer, &page))
		items += len(page.Items)
		if page.Next == "" {
			return items
		}
		cursor = page.Next
	}
}

// shoalctl runs a command, and returns the milliseconds of its processor time.
func (r *run) shoalctl(args ...string) float64 {
	cmd := exec.CommandContext(r.Context(), shoalctl.Path(r),
		append(args, "--yes", "--server", "http://"+r.http)...)
	cmd.Env = []string{"SHOALCTL_TOKEN=" + token}
	out, err := cmd.CombinedOutput()
	require.NoError(r, err, "%.500s", out)
	return (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds() * 1000
}

// command measures the server and shoalctl together.
func (r *run) command(args ...string) { r.measure(func() { r.cost += r.shoalctl(args...) }) }

func (r *run) fillSessions(n int) {
	for i := range n {
		r.connectWith(persistent(fmt.Sprint("device", i)), fmt.Sprintf(values, i)).close()
	}
}

func posting(path, body string) work {
	return func(r *run, n int) { r.calls(n, http.MethodPost, path, body) }
}

func subscribing(format string) work {
	return func(r *run, n int) { r.connect("backend").subscribe(n, format) }
}

func publishing(format string) work {
	return func(r *run, n int) { r.connect("gateway").publish(n, format, n) }
}

func (r *run) usersFile(n int) string {
	return r.file("users.yml", "users:\n"+lines(n, "  u%d: {password: '"+r.hash()+"'}"))
}

func (r *run) fillUsers(n int) { r.shoalctl("users", "import", r.usersFile(n)) }

func (r *run) fillDeadLetters(n int) {
	r.call(http.MethodPost, "rules", `{"name": "wrong", "filters": ["site/#"], `+
		`"if": "json.a.b > 1", "actions": [{"topic": "alarms"}]}`)
	r.await("the rule runs", func() bool {
		return strings.Contains(string(r.call(http.MethodGet, "rules/explain?topic=site/1", "")), "wrong")
	})
	publishing(values)(r, n)
	r.await("the letters are kept", func() bool { return r.pages("dead-letters?bridge=shoal.rules") >= n })
}

// A kind is something of which operators have many.
type kind struct {
	name, config string
	size         int
	fill         work
	list         string // a path with a query
	command      string // that lists them
	// requests are sent for each of the things, which are a tenth as many then. Each has a method
	// and a path.
	requests []string
}

const withUsers = "sources: {devices: {type: builtin}}\n"

var kinds = []kind{
	{"clients", "", 500, (*run).fillSessions, "clients?", "clients", []string{
		"GET client?client_id=device%d", "GET explain?client_id=device%d&topic=site/%[1]d/value",
		"GET subscriptions?topic=site/%d/value", "DELETE client?client_id=device%d",
	}},
	{"subscriptions", "", 5000, subscribing(values), "subscriptions?", "subscriptions", []string{
		"DELETE client/subscriptions?client_id=backend&filter=site/%d/value",
	}},
	{"groups", "", 2000, subscribing("$share/g%d/site"), "groups?", "groups", nil},
	{"retained", "", 5000, (*run).fillRetained, "retained?", "retained", []string{
		"GET retained?filter=%%2B/%d/value", "DELETE retained?filter=site/%d/value",
	}},
	{"queue", "", 5000, (*run).fillQueue, "client/messages?client_id=backend", "clients queue backend", nil},
	{"stream", withStream, 5000, publishing(values), "streams/messages?stream=all", "streams read all", nil},
	{"delayed", withDelays, 5000, publishing("$delayed/3600/" + values), "delayed?", "delayed", nil},
	{"dead-letters", "", 2000, (*run).fillDeadLetters, "dead-letters?bridge=shoal.rules", "dead-letters list shoal.rules", nil},
	{"users", withUsers, 3000, (*run).fillUsers, "users?", "users", []string{
		"GET user/access?name=u%d&action=publish&topic=a", "DELETE user?name=u%d",
	}},
	{"bans", "", 500, posting("bans", `{"client_id": "d%d"}`), "bans?", "bans", nil},
	{"tenants", "", 1000, posting("tenant", `{"name": "t%d"}`), "tenants?", "tenants", nil},
}

// operatorRows returns the rows for HTTP and for shoalctl.
func operatorRows() (rows []row) {
	requests := func(times int) []reference {
		return []reference{{"plain requests", on(inMemory, func(r *run, n int) {
			r.measure(func() { r.calls(times*n, http.MethodGet, "bans?search=%d", "") })
		})}}
	}
	for _, k := range kinds {
		filled := func(w work) work {
			return on(inMemory+k.config, func(r *run, n int) {
				k.fill(r, n)
				w(r, n)
			})
		}
		list := filled(func(r *run, n int) {
			r.repeat(func() { r.measure(func() { require.GreaterOrEqual(r, r.pages(k.list), n) }) })
		})
		command := filled(func(r *run, _ int) { r.command(strings.Fields(k.command)...) })
		rows = append(rows, row{"http-list-" + k.name, k.size, list, plainMessages(1)},
			row{"shoalctl-" + k.name, k.size, command, []reference{{"HTTP", list}}})
		if k.requests != nil {
			rows = append(rows, row{"http-each-of-" + k.name, k.size / 10, filled(func(r *run, n int) {
				for _, request := range k.requests {
					method, path, _ := strings.Cut(request, " ")
					r.measure(func() { r.calls(n, method, path, "") })
				}
			}), requests(len(k.requests))})
		}
	}
	for _, post := range [][2]string{
		{"publish", `{"topic": "site/%d/value", "payload": "on", "qos": 1, "retain": true}`},
		{"bans", `{"user": "u%d"}`},
		{"tenant", `{"name": "t%d", "connections": 5}`},
		{"rules", ruleOfSite},
		{"user-group", `{"name": "g%d", "rules": ["allow publish site/%[1]d/#"]}`},
	} {
		rows = append(rows, row{"http-add-" + post[0], 100, on(inMemory+withUsers, func(r *run, n int) {
			r.measure(func() { posting(post[0], post[1])(r, n) })
		}), requests(1)})
	}
	rows = slices.Concat(rows, settingRows(), listRows(), wakeRows())
	return append(rows,
		row{"shoalctl-import", 5000, on(inMemory+withUsers, importAndExport), plainMessages(1)},
		row{"shoalctl-backup", 5000, on(inMemory, backupAndRestore), plainMessages(2)})
}

func importAndExport(r *run, n int) {
	r.command("users", "import", r.usersFile(n))
	r.command("users", "export", filepath.Join(r.TempDir(), "users.csv"))
}

func backupAndRestore(r *run, n int) {
	r.fillQueue(n)
	r.fillRetained(n)
	path := filepath.Join(r.TempDir(), "backup")
	r.command("backup", path)
	r.serve(inMemory)
	r.command("restore", path)
}
