package engine

import (
	"strings"

	"github.com/shoalmq/shoal/packets"
)

const shareHint = "this is an ordinary filter here; a shared subscription is $share/GROUP/FILTER, " +
	"with $share in lower case"

// hintAtShare tells the client, and once the log, of a filter that other brokers take for a shared
// subscription. It is valid [MQTT-4.8.2-1], but nobody publishes there.
func (c *Conn) hintAtShare(ack *packets.SubAck, filter string) {
	first, _, _ := strings.Cut(filter, "/")
	if first == "$share" || !strings.EqualFold(first, "$share") && first != "$queue" {
		return
	}
	if !c.quiet && !ack.Properties.ReasonString.Set {
		ack.Properties.ReasonString = packets.Some(first + "/…: " + shareHint)
	}
	if !c.b.hintedShare.Swap(true) {
		c.logger().Warn("a subscription is not shared, and will probably get nothing",
			"topic", filter[:min(len(filter), 200)], "remedy", shareHint)
	}
}
