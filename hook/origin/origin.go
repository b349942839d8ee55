// Package origin tells MQTT 5 subscribers who has published a message, and when.
//
//	broker, err := shoal.New(
//		shoal.WithAuthenticator(users),
//		origin.Option(origin.Config{Filters: []string{"commands/#"}}),
//	)
//
// Each message on these topics gets three User Properties: [UserProperty], [ClientIDProperty] and
// [ArrivedProperty]. This shows the names of publishers to everybody who may read the topics, so
// name only the topics that need it.
//
// # Use the last occurrence
//
// MQTT requires the broker to forward all properties of the publisher [MQTT-3.3.2-17], even those
// with these names. The broker always appends its own after them, with an empty value if there is
// no user or no client. So a reader must take the last property with each name, and not the first.
// Some clients, such as MQTT.js, give a list of values for a name that occurs twice.
//
// The properties are added when a message is published. A retained or queued message from before
// the option was set has only those of its publisher. In a cluster, set the option on all nodes.
//
// The application needs none of this, because it gets [shoal.Message].User.
package origin

import (
	"strconv"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// The names of the User Properties that the broker appends.
const (
	// UserProperty has [shoal.Message].User.
	UserProperty = "shoal-user"
	// ClientIDProperty has the publisher's ClientID, without the prefix of its tenant.
	ClientIDProperty = "shoal-client-id"
	// ArrivedProperty has the time of arrival at this broker, in Unix milliseconds.
	ArrivedProperty = "shoal-arrived"
)

// Config names the messages that get the properties.
type Config struct {
	// Filters are the TopicFilters of these messages.
	Filters []string
	// AllTenants applies the Filters within each tenant too.
	AllTenants bool
}

// Option returns the option for [shoal.New], which checks the filters.
func Option(c Config) shoal.Option {
	var filters []string
	for _, f := range c.Filters {
		filters = append(filters, f)
		if c.AllTenants {
			filters = append(filters, shoal.TenantPrefix("+")+f)
		}
	}
	return shoal.WithUserProperties(filters, propertiesOf)
}

func propertiesOf(m shoal.Message) []packets.UserProperty {
	_, clientID := shoal.SplitTenant(m.Publisher)
	return []packets.UserProperty{
		{Key: UserProperty, Value: m.User},
		{Key: ClientIDProperty, Value: clientID},
		{Key: ArrivedProperty, Value: strconv.FormatInt(m.Time().UnixMilli(), 10)},
	}
}
