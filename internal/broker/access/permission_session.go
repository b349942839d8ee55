package access

import (
	"maps"
	"math"
)

// Restrictions has the Restriction of each subscription of a session that has one. Nil is the
// Restrictions of a client that may read all that it has subscribed to, and all methods accept it.
// Each check gives the session another pointer, by which a slower check sees that it is too late.
type Restrictions struct {
	byFilter map[string]Restriction
}

// Of returns the Restriction of the subscription with a filter.
func (r *Restrictions) Of(filter string) Restriction {
	if r == nil {
		return Restriction{}
	}
	return r.byFilter[filter]
}

// Suspends reports whether the subscription with a filter is suspended.
func (r *Restrictions) Suspends(filter string) bool { return r.Of(filter).suspended }

// SuspendsAny reports whether any subscription is suspended.
func (r *Restrictions) SuspendsAny() bool {
	if r != nil {
		for _, one := range r.byFilter {
			if one.suspended {
				return true
			}
		}
	}
	return false
}

// With sets the Restriction of a subscription, and returns r, or a new value if r was nil.
func (r *Restrictions) With(filter string, one Restriction) *Restrictions {
	switch {
	case one.HasRules() && r == nil:
		return &Restrictions{map[string]Restriction{filter: one}}
	case one.HasRules():
		r.byFilter[filter] = one
	case r != nil:
		delete(r.byFilter, filter)
	}
	return r
}

// Checked returns what replaces r at the end of a check: another pointer, or nil if nothing is
// restricted any more.
func (r *Restrictions) Checked() *Restrictions {
	if r == nil || len(r.byFilter) == 0 {
		return nil
	}
	return &Restrictions{r.byFilter}
}

// Clone returns a copy that does not change with r.
func (r *Restrictions) Clone() *Restrictions {
	if r == nil {
		return nil
	}
	return &Restrictions{maps.Clone(r.byFilter)}
}

// Stamp says in which epoch the subscriptions of a session were checked, and is 0 if they were not.
// The epoch of a broker grows whenever rights may have changed.
type Stamp uint16

// AnyEpoch is the Stamp of a check that no later epoch outdates.
const AnyEpoch Stamp = math.MaxUint16

// stamps is the number of results of StampOf.
const stamps = math.MaxUint16 - 1

// StampOf returns the Stamp of a check in an epoch. It is neither 0 nor AnyEpoch.
func StampOf(epoch uint32) Stamp { return Stamp(epoch%stamps) + 1 }

// IsValid reports whether the check holds in the present epoch.
func (s Stamp) IsValid(now uint32) bool { return s == AnyEpoch || s == StampOf(now) }

// IsSince reports whether the check was in an epoch or after it. now is the present epoch.
func (s Stamp) IsSince(epoch, now uint32) bool {
	age := (uint32(StampOf(now)) + stamps - uint32(s)) % stamps
	return s == AnyEpoch || s != 0 && now-epoch >= age
}
