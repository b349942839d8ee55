//go:build integration

package growthtest

import (
	"bufio"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/streams"
	"github.com/shoalmq/shoal/tenants"
)

// listRows returns the rows for searches in lists, for watches, and for files of users.
func listRows() []row {
	return []row{
		{"go-subscriptions-by-filter", 500, func(r *run, n int) { r.start().byFilter(n) }, nil},
		{
			"cluster-subscriptions-by-filter", 100,
			func(r *run, n int) { r.startCluster().byFilter(n) }, nil,
		},
		{"go-sorted-clients", 600, sortedClients, nil},
		{"go-pages-of-tenants", 1000, pagesOfTenants, nil},
		{"go-new-histories", 200, newHistories, nil},
		{"http-watches", 1, on(inMemory, func(r *run, n int) { r.watch(n, 3000) }), nil},
		{"http-watched-messages", 200, on(inMemory, func(r *run, n int) { r.watch(16, n) }), nil},
		{"shoalctl-import-again", 4000, on(inMemory+withUsers, importAgain), nil},
	}
}

// byFilter asks for the subscriptions of each of n clients. Half of them are absent.
func (a api) byFilter(n int) {
	for i := range n {
		c := a.connectWith(persistent(fmt.Sprint("device", i)), "site/+/value",
			fmt.Sprintf(values, i), fmt.Sprintf("$share/workers/site/%d/jobs/#", i))
		if i%2 == 0 {
			c.close()
		}
	}
	for format, items := range map[string]int{
		values: 1, "site/%d/#": 2, "+/%d/+": 1, "$share/workers/site/%d/#": 1,
	} {
		a.each(n, func(i int) error {
			q := shoal.SubscriptionQuery{Filter: fmt.Sprintf(format, i)}
			page, err := a.b.SubscriptionsPage(a.ctx, q, shoal.Paging{})
			require.Len(a, page.Items, items)
			return err
		})
	}
}

// readPages measures the reading of a list with n items.
func readPages[T any](r *run, n int, read func(shoal.Paging) (shoal.Page[T], error)) {
	r.measure(func() {
		for p := (shoal.Paging{}); n > 0; {
			page, err := read(p)
			require.NoError(r, err)
			n -= len(page.Items)
			require.Equal(r, n == 0, page.Next == "")
			p.Cursor = page.Next
		}
	})
}

// sortedClients lists connected clients. Of offline clients, only a large run would find some
// asleep, because it takes longer to prepare.
func sortedClients(r *run, n int) {
	a := r.start()
	for i := range n {
		a.connect(fmt.Sprint("device", i))
	}
	a.repeat(func() {
		readPages(r, n, func(p shoal.Paging) (shoal.Page[shoal.Client], error) {
			return a.b.ClientsPage(a.ctx, shoal.ClientQuery{Sort: "queued"}, p)
		})
	})
}

// pagesOfTenants lists n tenants, which each have a retained message and a history.
func pagesOfTenants(r *run, n int) {
	a, manager := r.startWithTenants(n, true)
	a.repeat(func() {
		readPages(r, n, func(p shoal.Paging) (shoal.Page[tenants.Tenant], error) {
			return manager.List(a.ctx, "", p)
		})
	})
}

// startWithTenants starts a broker with n tenants, which each have a message in a stream.
func (r *run) startWithTenants(n int, retain bool) (api, *tenants.Manager) {
	manager, err := tenants.New(tenants.Config{})
	require.NoError(r, err)
	a := r.start(shoal.WithHook(newStream(r), manager))
	require.NoError(r, a.b.Ready(a.ctx))
	for i := range n {
		m := valueOf(i)
		m.TopicName, m.Retain = shoal.TenantPrefix(fmt.Sprint("t", i))+m.TopicName, retain
		require.NoError(r, a.b.Publish(a.ctx, m))
	}
	return a, manager
}

// newHistories lets n tenants arrive one by one. Each publishes to a stream, and reads it.
func newHistories(r *run, n int) {
	s := newStream(r)
	a := r.start(shoal.WithHook(s))
	require.NoError(r, a.b.Ready(a.ctx))
	pace := time.NewTicker(time.Millisecond)
	defer pace.Stop()
	a.each(n, func(i int) error {
		<-pace.C
		m := valueOf(i)
		m.TopicName = shoal.TenantPrefix(fmt.Sprint("t", i)) + m.TopicName
		require.NoError(r, a.b.Publish(a.ctx, m))
		for _, err := range s.Read(a.ctx, "all", streams.Query{Filter: m.TopicName}) {
			return err
		}
		return errors.New("the stream is empty")
	})
}

// watch publishes messages, and reads them from each of some watches.
func (r *run) watch(watches, messages int) {
	var all []*bufio.Reader
	for range min(watches, 16) { // a node refuses more
		request, err := http.NewRequestWithContext(r.Context(), http.MethodGet,
			"http://"+r.http+"/api/v2/watch?filter=site/%23", nil)
		require.NoError(r, err)
		request.Header.Set("Authorization", "Bearer "+token)
		response, err := http.DefaultClient.Do(request)
		require.NoError(r, err)
		r.Cleanup(func() { _ = response.Body.Close() })
		require.Equal(r, http.StatusOK, response.StatusCode)
		all = append(all, bufio.NewReader(response.Body))
	}
	read := func(lines int) {
		for _, in := range all {
			for range lines {
				_, err := in.ReadSlice('\n')
				require.NoError(r, err)
			}
		}
	}
	read(1)
	gateway := r.connect("gateway")
	r.measure(func() {
		for range messages / 100 {
			gateway.publish(100, values, 100)
			read(100)
		}
	})
}

// importAgain exports users that have rules, and imports them over themselves.
func importAgain(r *run, n int) {
	user := "  u%d: {password: '" + r.hash() + "', rules: [{allow: both, topic: 'site/%[1]d/#'}]}"
	r.shoalctl("users", "import", r.file("users.yml", "users:\n"+lines(n, user)))
	path := filepath.Join(r.TempDir(), "users.yml")
	r.command("users", "export", path)
	r.command("users", "import", path, "--existing", "update")
}
