package packets

// Clone returns a copy that does not share memory with p. It makes two allocations, and one for
// each list that is not empty.
func (p *Publish) Clone() *Publish {
	c := *p
	c.copyFrom(p) // Clone stays small enough to be inlined, so c need not be on the heap
	return &c
}

// copyFrom gives the packet its own copy of all that other refers to.
func (p *Publish) copyFrom(other *Publish) {
	from := &other.Properties
	to := &p.Properties
	size := len(other.TopicName) + len(other.Payload) + textLength(from.ContentType) +
		textLength(from.ResponseTopic) +
		len(from.CorrelationData)
	for i := range from.UserProperties {
		size += len(from.UserProperties[i].Key) + len(from.UserProperties[i].Value)
	}
	m := memory(make([]byte, 0, size))
	p.TopicName = m.text(other.TopicName)
	p.Payload = m.bytes(other.Payload)
	to.ContentType.Value = m.text(from.ContentType.Value)
	to.ResponseTopic.Value = m.text(from.ResponseTopic.Value)
	to.CorrelationData = m.bytes(from.CorrelationData)
	to.SubscriptionIdentifiers, to.UserProperties = nil, nil
	if len(from.SubscriptionIdentifiers) > 0 {
		to.SubscriptionIdentifiers = append([]uint32(nil), from.SubscriptionIdentifiers...)
	}
	if len(from.UserProperties) > 0 {
		to.UserProperties = make([]UserProperty, len(from.UserProperties))
		for i, u := range from.UserProperties {
			to.UserProperties[i] = UserProperty{Key: m.text(u.Key), Value: m.text(u.Value)}
		}
	}
}

// memory is an allocation that is divided into several parts. The parts are never moved or
// overwritten, so strings may refer to them.
type memory []byte

func (m *memory) bytes(b []byte) []byte {
	if b == nil {
		return nil
	}
	at := len(*m)
	*m = append(*m, b...)
	return (*m)[at:len(*m):len(*m)]
}

func (m *memory) text(s string) string {
	at := len(*m)
	*m = append(*m, s...)
	return alias((*m)[at:])
}
