package fsm

import "github.com/shoalmq/shoal/topics"

// HasStoredSubscriber reports whether a stored session has a subscription that matches a topic. It
// takes time in proportion to the number of all their subscriptions.
func (s *State) HasStoredSubscriber(topic string) bool {
	for _, sess := range s.view().allSessions {
		for filter := range sess.Subscriptions.Filters() {
			if share, shared, _ := topics.ParseShare(filter); shared {
				filter = share.Filter
			}
			if topics.Match(filter, topic) {
				return true
			}
		}
	}
	return false
}
