package engine

import "github.com/shoalmq/shoal/packets"

// sysSource is the broker as the $SYS tree sees it.
type sysSource Broker

func (s *sysSource) counters() Metrics { return (*Broker)(s).Metrics() }

func (s *sysSource) census() sysCensus {
	b := (*Broker)(s)
	inFlight, queued, bytes := b.sessions.weigh()
	all, shared := b.countSubscriptions()
	return sysCensus{
		node: b.NodeName(), inFlight: inFlight, queued: queued, queuedBytes: bytes,
		subscriptions: all, shared: shared,
	}
}

func (s *sysSource) publish(values []sysValue) {
	b := (*Broker)(s)
	sc := b.scratch()
	defer sc.release()
	for _, v := range values {
		p := packets.Publish{TopicName: v.topic, Payload: []byte(v.text), Retain: true}
		sc.r.deliveryQoS = packets.Optional[packets.QoS]{}
		sc.r.begin(&p, "", nil, sc)
		b.routeHere(sc)
	}
}
