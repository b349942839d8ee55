package brokertest

import (
	"fmt"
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
