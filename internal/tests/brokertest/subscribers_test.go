package brokertest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/topics"
)

func TestSubscriptionsForATopicAreThoseThatMatchIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		filters := []string{"a/b", "a/+", "#", "$share/g/a/#", "$share/g/b", "b", "+/b/#", "$SYS/x"}
		for i := range 24 {
			c := dial(t, b, 5)
			c.Connect(persistent(fmt.Sprint("c", i), false))
			c.Subscribe(1, filters[i%8], filters[i/3])
			if i%3 > 0 {
				c.Disconnect()
			}
		}
		list := func(topic string) (all []shoal.ClientSubscription) {
			for p := (shoal.Paging{Limit: 1}); ; {
				page, err := b.SubscriptionsPage(t.Context(), shoal.SubscriptionQuery{Topic: topic}, p)
				require.NoError(t, err)
				all = append(all, page.Items...)
				if page.Next == "" {
					return all
				}
				p.Cursor = page.Next
			}
		}
		for range 2 {
			synctest.Wait()
			all := list("")
			require.Len(t, all, 44)
			for _, topic := range []string{"a/b", "a", "b", "$SYS/x"} {
				var want []shoal.ClientSubscription
				for _, sub := range all {
					filter := sub.TopicFilter
					if share, ok, _ := topics.ParseShare(filter); ok {
						filter = share.Filter
					}
					if topics.Match(filter, topic) {
						want = append(want, sub)
					}
				}
				require.Equal(t, want, list(topic), topic)
			}
			time.Sleep(50 * time.Second) // the sessions of absent clients fall asleep
		}
	})
}

// tenantByClientID gives the tenant t to the clients whose ClientIDs start with that letter.
type tenantByClientID struct{}

func (tenantByClientID) Authenticate(_ context.Context, c *shoal.Credentials,
) (*shoal.Principal, error) {
	if c.ClientID[0] == 't' {
		return &shoal.Principal{Tenant: "t"}, nil
	}
	return new(shoal.Principal), nil
}

func TestSubscriptionsForAFilterAreThoseThatItCovers(t *testing.T) {
	filters := []string{"#", "/#", "+/#", "/+/#", "$SYS/x", "$share"}
	levels := []string{"a", "a-b", "ab", "é", "+", ""}
	for _, first := range levels {
		filters = append(filters, first+"/#", first+"/a/b")
		for _, second := range levels {
			filters = append(filters, first+"/"+second)
		}
	}
	filters = append(filters, levels[:5]...)
	for i, filter := range slices.Clone(filters) {
		filters = append(filters, "$share/"+levels[i%3]+"/"+filter)
	}
	split := func(filter string) topics.Shared {
		share, _, _ := topics.ParseShare(filter)
		share.Filter = cmp.Or(share.Filter, filter)
		return share
	}
	synctest.Test(t, func(t *testing.T) {
		b := startWith(t, shoal.WithAuthenticator(tenantByClientID{}))
		for i := range 20 { // these come first, so that a page needs the indexes
			dial(t, b, 5).Connect(persistent(fmt.Sprint("!", i), false))
		}
		for _, filter := range []string{"a/b", "$share/a/a/+"} {
			c := dial(t, b, 5)
			c.Connect(persistent("t"+filter, false))
			c.Subscribe(1, filter)
		}
		for i := range 2 * len(filters) {
			c := dial(t, b, 5)
			c.Connect(persistent(fmt.Sprint("c", i), false))
			c.Subscribe(1, filters[i/2])
			if i%5 > 1 {
				c.Disconnect()
			}
		}
		list := func(filter string) (all []shoal.ClientSubscription) {
			q := shoal.SubscriptionQuery{Filter: filter}
			for p := (shoal.Paging{Limit: 7}); ; {
				page, err := b.SubscriptionsPage(t.Context(), q, p)
				require.NoError(t, err)
				all = append(all, page.Items...)
				if page.Next == "" {
					return all
				}
				p.Cursor = page.Next
			}
		}
		for range 2 {
			synctest.Wait()
			all := list("")
			require.Len(t, all, 2*len(filters)+2)
			ofTenant := shoal.TenantPrefix("t") + "a/+"
			require.Len(t, list(ofTenant), 2)
			for _, filter := range append(filters, ofTenant) {
				var want []shoal.ClientSubscription
				for _, sub := range all {
					asked, own := split(filter), split(sub.TopicFilter)
					if cmp.Or(asked.Group, own.Group) == own.Group &&
						topics.Covers(asked.Filter, own.Filter) {
						want = append(want, sub)
					}
				}
				require.Equal(t, want, list(filter), filter)
			}
			time.Sleep(50 * time.Second) // the sessions of absent clients fall asleep
		}
	})
}

func TestSubscriptionsForABroadFilterBehindOtherSessions(t *testing.T) {
	const clients, each = 100, 90 // more subscriptions than a page takes from the indexes
	b := start(t)
	for i := range clients {
		dial(t, b, 5).Connect(persistent(fmt.Sprint("a", i), false))
		c := dial(t, b, 5)
		c.Connect(persistent(fmt.Sprint("b", i), false))
		filters := make([]string, each)
		for j := range filters {
			filters[j] = fmt.Sprint("site/", j)
		}
		c.Subscribe(1, filters...)
	}
	count := 0
	for _, err := range b.Subscriptions(t.Context(), shoal.SubscriptionQuery{Filter: "site/#"}) {
		require.NoError(t, err)
		count++
	}
	require.Equal(t, clients*each, count)
}
