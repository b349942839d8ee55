package limits

import (
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// RetainedStore is the retain.Store, which counts its messages in the accounts of this package.
type RetainedStore interface {
	Get(topic string) (*core.Message, bool)
	Admits(tenant, topic string, size int64, most Quota) bool
	Expect(tenant, topic string, size int64)
}

// MayRetain reports whether the limits allow another retained message.
func (s *Set) MayRetain(p *packets.Publish, publisher string) bool {
	if !p.Retain || len(p.Payload) == 0 {
		return true
	}
	if s.lacksMemoryToRetain(p, 0, publisher) { // also for wills and delayed messages
		s.cfg.Counters.NoMemory.Add(1)
		return false
	}
	var most Quota
	tenant, _ := naming.SplitTenant(p.TopicName)
	if tenant != "" {
		policy := s.cfg.Tenants.Policy(tenant)
		if policy.Deleted {
			return false
		}
		most[RetainedMessages] = policy.RetainedMessages
		most[RetainedBytes] = policy.RetainedBytes
	}
	if !most.Any() && !s.limitsRetained.Load() {
		return true
	}
	return s.cfg.Retained.Admits(tenant, p.TopicName, int64(sizeOf(p)), most)
}

// whyNotRetained returns the error for a message that MayRetain has refused.
func (s *Set) whyNotRetained(topic string) *errs.Error {
	if tenant, _ := naming.SplitTenant(topic); s.cfg.Tenants.Policy(tenant).Deleted {
		return &errs.Error{
			ReasonCode: packets.NotAuthorized, Reason: fmt.Sprintf("the tenant %q was deleted", tenant),
		}
	}
	return errs.ErrRetainedFull
}

// ExpectRetained counts a message for its tenant while it is on its way through the replicated log.
func (s *Set) ExpectRetained(p *packets.Publish) {
	if tenant, _ := naming.SplitTenant(p.TopicName); tenant != "" && len(p.Payload) > 0 {
		size := int64(sizeOf(p))
		s.cfg.Retained.Expect(tenant, strings.Clone(p.TopicName), size)
	}
}
