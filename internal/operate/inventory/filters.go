package inventory

import (
	"errors"
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/topics"
)

// CheckOwnFilters returns an errs.ErrInvalidArgument for each filter that CheckOwnFilter refuses.
func CheckOwnFilters(filters []string, hasStreams bool) error {
	var all []error
	for _, f := range filters {
		if err := CheckOwnFilter(f, hasStreams); err != nil {
			all = append(all, fmt.Errorf("%w: the filter %.200q: %w", errs.ErrInvalidArgument, f, err))
		}
	}
	return errors.Join(all...)
}

// CheckOwnFilter returns an error if the application, a bridge or a message rule could never get a
// message for a TopicFilter. It does not check that the filter is valid. Without streams, the
// topics below "$stream" are ordinary ones.
func CheckOwnFilter(filter string, hasStreams bool) error {
	share, isShared, err := topics.ParseShare(filter)
	if isShared && err == nil {
		filter = share.Filter
	}
	rest, inTenants := strings.CutPrefix(filter, naming.TenantRoot)
	if inTenants && rest != "#" {
		tenant, own, hasTopic := strings.Cut(rest, "/")
		if err := naming.CheckTenant(tenant); err != nil && tenant != "+" {
			return fmt.Errorf("%w; + stands for all tenants", err)
		}
		if !hasTopic {
			return errors.New("a filter must follow the name of the tenant; /# matches all its topics")
		}
		filter = own
	}
	switch first, _, _ := strings.Cut(filter, "/"); {
	case first == "$share" && (inTenants || isShared && err == nil):
		return errors.New("$share and the name of the group stand once, at the very start")
	case first == naming.StreamLevel && hasStreams:
		return errors.New("only MQTT clients read a stream by a filter; subscribe to the topics of " +
			"its messages, or read it with package streams")
	}
	return nil
}
