package mosquittoconf

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/ipnet"
)

// oneValue starts the remarks on a directive of listeners that Shoal has for the whole broker.
const oneValue = "Shoal has one value for all listeners"

// oldestVersions has the sets of MQTT versions that Shoal can accept, with the oldest of each.
var oldestVersions = map[string]int{"345": 3, "45": 4, "5": 5}

// convertVersions converts accept_protocol_versions.
func (c *converter) convertVersions(listeners []*section) {
	var oldest []int
	var last *line
	for _, s := range listeners {
		l := s.take("accept_protocol_versions")
		if l == nil {
			oldest = append(oldest, 3)
			continue
		}
		last = l
		versions := strings.Fields(strings.ReplaceAll(strings.Join(l.words(), " "), ",", " "))
		slices.Sort(versions)
		n := oldestVersions[strings.Join(slices.Compact(versions), "")]
		if n == 0 {
			c.refuse(l, "Shoal has only an oldest version; write 5, or 4,5, or 3,4,5")
			return
		}
		oldest = append(oldest, n)
	}
	if len(slices.Compact(oldest)) > 1 {
		c.refuse(last, oneValue+"; give all the same")
	} else if oldest[0] > 3 {
		c.settings.set(capabilities+"minimum-protocol-version", oldest[0])
	}
}

// literalOrigin escapes what is special in a pattern of mqtt.ws-origins.
var literalOrigin = strings.NewReplacer(`\`, `\\`, "[", `\[`, "*", `\*`, "?", `\?`)

// convertOrigins converts websockets_origin.
func (c *converter) convertOrigins(listeners []*section) {
	var lists [][]string
	var first *line
	for i, s := range listeners {
		if s.peek("protocol").word() != "websockets" {
			continue
		}
		var origins []string
		for _, l := range s.all("websockets_origin") {
			origins = append(origins, literalOrigin.Replace(l.value))
			first = cmp.Or(first, l)
		}
		u, err := url.Parse(c.settings.Listeners[i].Address)
		if len(origins) == 0 && err == nil && ipnet.IsLoopback(u.Host) {
			c.note(s.head, "on a loopback address, a web page from another site needs a login, also "+
				"your own page behind a proxy; list that page in mqtt.ws-origins, or let the proxy "+
				"add X-Forwarded-For")
		}
		slices.Sort(origins)
		lists = append(lists, origins)
	}
	switch {
	case first == nil:
	case len(slices.CompactFunc(lists, slices.Equal)) > 1:
		c.refuse(first, oneValue+"; give all with WebSocket the same")
	default:
		c.settings.set("mqtt.ws-origins", lists[0])
		c.note(first, "Shoal also accepts pages from the host and port to which they connect")
	}
}
