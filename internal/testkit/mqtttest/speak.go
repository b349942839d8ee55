package mqtttest

import "github.com/shoalmq/shoal/packets"

// Connect sends a CONNECT and returns the CONNACK. It fails the test if the broker refuses the
// client.
func (c *Client) Connect(p *packets.Connect) *packets.ConnAck {
	c.T.Helper()
	ack := c.TryConnect(p)
	if ack.ReasonCode != packets.Success {
		c.fatalf("CONNACK with %v (%q)", ack.ReasonCode, ack.Properties.ReasonString.Value)
	}
	return ack
}

// TryConnect sends a CONNECT and returns the CONNACK, which must be the first packet
// [MQTT-3.2.0-1].
func (c *Client) TryConnect(p *packets.Connect) *packets.ConnAck {
	c.T.Helper()
	if p.ClientID != "" {
		c.name = p.ClientID
	}
	c.MaxPacket = int(p.Properties.MaximumPacketSize.Or(0))
	c.Send(p)
	first := c.Next()
	ack, ok := first.(*packets.ConnAck)
	if !ok {
		c.fatalf("awaiting CONNACK, got %+v", first)
	}
	c.Ack = ack
	return ack
}

// Disconnect sends a DISCONNECT and waits until the broker has closed the connection. It ignores
// messages that arrive before that.
func (c *Client) Disconnect() {
	c.T.Helper()
	c.DisconnectWith(&packets.Disconnect{})
}

// DisconnectWith is Disconnect with the given packet.
func (c *Client) DisconnectWith(p *packets.Disconnect) {
	c.T.Helper()
	c.Send(p)
	for {
		p, err := c.Read(c.limit())
		if err != nil && closed(err) {
			break
		}
		if err != nil {
			c.fatalf("awaiting the end after DISCONNECT: %v", err)
		}
		switch p.(type) {
		case *packets.Publish, *packets.PubRel:
		default:
			c.fatalf("awaiting the end after DISCONNECT, got %+v", p)
		}
	}
	c.Close()
}

// ID returns a new packet identifier.
func (c *Client) ID() uint16 {
	c.lastID++
	if c.lastID == 0 {
		c.lastID = 1
	}
	return c.lastID
}

// Subscribe subscribes to filters, and fails the test unless all of them are granted with qos.
func (c *Client) Subscribe(qos packets.QoS, filters ...string) {
	c.T.Helper()
	p := new(packets.Subscribe)
	for _, f := range filters {
		p.Subscriptions = append(p.Subscriptions, packets.Subscription{TopicFilter: f, QoS: qos})
	}
	for i, code := range c.SubscribeWith(p).ReasonCodes {
		if code != packets.ReasonCode(qos) {
			c.fatalf("SUBACK for %q with %v", filters[i], code)
		}
	}
}

// MaySubscribe subscribes with QoS 1, and reports whether the broker has accepted that.
func (c *Client) MaySubscribe(filter string) bool {
	c.T.Helper()
	p := &packets.Subscribe{Subscriptions: []packets.Subscription{{TopicFilter: filter, QoS: 1}}}
	return !c.SubscribeWith(p).ReasonCodes[0].IsError()
}

// SubscribeWith sends p with a new packet identifier and returns the SUBACK.
func (c *Client) SubscribeWith(p *packets.Subscribe) *packets.SubAck {
	c.T.Helper()
	p.PacketID = c.ID()
	c.Send(p)
	ack := Expect[*packets.SubAck](c)
	if ack.PacketID != p.PacketID || len(ack.ReasonCodes) != len(p.Subscriptions) {
		c.fatalf("SUBACK %+v does not answer SUBSCRIBE %+v", ack, p)
	}
	return ack
}

// Unsubscribe sends an UNSUBSCRIBE and returns the reason codes, which are nil in MQTT 3.
func (c *Client) Unsubscribe(filters ...string) []packets.ReasonCode {
	c.T.Helper()
	id := c.ID()
	c.Send(&packets.Unsubscribe{PacketID: id, TopicFilters: filters})
	ack := Expect[*packets.UnsubAck](c)
	if ack.PacketID != id {
		c.fatalf("UNSUBACK of %d, awaited %d", ack.PacketID, id)
	}
	return ack.ReasonCodes
}

// Publish publishes a message and completes the exchange of its QoS. It returns the reason code of
// the PUBACK or PUBREC.
func (c *Client) Publish(qos packets.QoS, topic, payload string) packets.ReasonCode {
	c.T.Helper()
	return c.PublishWith(&packets.Publish{QoS: qos, TopicName: topic, Payload: []byte(payload)})
}

// PublishRetained is Publish with RETAIN.
func (c *Client) PublishRetained(qos packets.QoS, topic, payload string) packets.ReasonCode {
	c.T.Helper()
	return c.PublishWith(
		&packets.Publish{QoS: qos, TopicName: topic, Payload: []byte(payload), Retain: true})
}

// PublishWith is Publish for p. It sets the packet identifier.
func (c *Client) PublishWith(p *packets.Publish) packets.ReasonCode {
	c.T.Helper()
	c.PublishAsync(p)
	return c.Published(p)
}

// PublishAsync sends p with a new packet identifier and does not wait for a response; see
// Published.
func (c *Client) PublishAsync(p *packets.Publish) {
	c.T.Helper()
	if p.QoS > 0 {
		p.PacketID = c.ID()
	}
	c.Send(p)
}

// Published completes the exchange of p, like Publish.
func (c *Client) Published(p *packets.Publish) packets.ReasonCode {
	c.T.Helper()
	switch p.QoS {
	case 1:
		ack := Expect[*packets.PubAck](c)
		if ack.PacketID != p.PacketID {
			c.fatalf("PUBACK of %d, awaited %d", ack.PacketID, p.PacketID)
		}
		return ack.ReasonCode
	case 2:
		rec := Expect[*packets.PubRec](c)
		if rec.PacketID != p.PacketID {
			c.fatalf("PUBREC of %d, awaited %d", rec.PacketID, p.PacketID)
		}
		if rec.ReasonCode.IsError() {
			return rec.ReasonCode
		}
		c.Send(&packets.PubRel{PacketID: p.PacketID})
		comp := Expect[*packets.PubComp](c)
		if comp.PacketID != p.PacketID || comp.ReasonCode != packets.Success {
			c.fatalf("PUBCOMP %+v, awaited %d", comp, p.PacketID)
		}
		return rec.ReasonCode
	}
	return packets.Success
}

// Quiesce sends a PINGREQ and waits for the PINGRESP. The broker has then handled everything that
// was sent before. PUBLISH packets that arrive in the meantime are kept for ExpectPublish.
func (c *Client) Quiesce() {
	c.T.Helper()
	c.Send(&packets.PingReq{})
	c.Expect(packets.TypePingResp)
}

// Connected reports whether the broker answers a PINGREQ. It discards what arrives before that. It
// never fails the test, so that a condition of require.Eventually may call it.
func (c *Client) Connected() bool {
	err := c.TrySend([]byte{byte(packets.TypePingReq) << 4, 0})
	for err == nil {
		var p packets.Packet
		p, err = c.Read(c.limit())
		if err == nil && p.Type() == packets.TypePingResp {
			return true
		}
	}
	return false
}

// TakenOver reports whether another connection has taken over the session, in which case the broker
// has sent a DISCONNECT with this reason, or sends it in response to a PINGREQ.
func (c *Client) TakenOver() bool {
	c.T.Helper()
	b, err := packets.Append(nil, &packets.PingReq{}, c.Version)
	if err != nil {
		c.fatalf("encode PINGREQ: %v", err)
	}
	_ = c.TrySend(b) // if the connection is closed, the following read returns an error
	p, err := c.next(c.limit())
	if err != nil {
		c.fatalf("awaiting PINGRESP or DISCONNECT: %v", err)
	}
	switch p := p.(type) {
	case *packets.PingResp:
		return false
	case *packets.Disconnect:
		if p.ReasonCode == packets.SessionTakenOver {
			return true
		}
	}
	c.fatalf("awaiting PINGRESP or DISCONNECT, got %+v", p)
	return false
}
