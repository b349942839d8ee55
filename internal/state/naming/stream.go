package naming

import "strings"

// StreamPrefix starts the ClientIDs of the sessions of all streams.
const StreamPrefix = "$shoal/stream/"

// TenantStreamsPrefix starts the ClientIDs of the sessions that the streams have for a tenant.
func TenantStreamsPrefix(tenant string) string { return StreamPrefix + tenant + "/" }

// StreamID returns the ClientID of the session of a stream. Each tenant has its own. The ClientID
// is also the topic of the stream's own records.
func StreamID(stream, tenant string) string {
	if tenant == "" {
		return StreamPrefix + stream
	}
	return TenantStreamsPrefix(tenant) + stream
}

// SplitStreamID undoes StreamID.
func SplitStreamID(clientID string) (stream, tenant string, ok bool) {
	rest, ok := strings.CutPrefix(clientID, StreamPrefix)
	if !ok {
		return "", "", false
	}
	if tenant, stream, found := strings.Cut(rest, "/"); found {
		return stream, tenant, true
	}
	return rest, "", true
}

// StreamLevel is the first level of a TopicFilter that reads a stream.
const StreamLevel = "$stream"

// GapTopic returns the topic on which a client is told that it has missed messages, without its
// mount point.
func GapTopic(stream string) string { return StreamLevel + "/" + stream + gapSuffix }

// GapLevel is the last level of a GapTopic.
const GapLevel = "$gap"

const gapSuffix = "/" + GapLevel

// IsGapTopic reports whether a topic is a GapTopic, after any mount point.
func IsGapTopic(topic string) bool {
	rest, ok := strings.CutSuffix(topic, gapSuffix)
	return ok && strings.HasSuffix(rest[:strings.LastIndexByte(rest, '/')+1], StreamLevel+"/")
}

// FullLevel follows the name of the stream in a filter whose messages arrive under topics that
// match the filter, and not under their own.
const FullLevel = "$topic=full"

// StreamFilter is a TopicFilter of the form $stream/STREAM/START/TOPICS. In the broker, it follows
// the prefix of the client's tenant.
type StreamFilter struct {
	Tenant string
	Stream string
	IsFull bool   // it has FullLevel
	Start  string // such as "$last=100", or ""
	Topics string // within the tenant
}

// ParseStreamFilter takes a TopicFilter apart. It returns false if that does not read a stream.
func ParseStreamFilter(filter string) (f StreamFilter, ok bool) {
	f.Tenant, filter = SplitTenant(filter)
	filter, ok = strings.CutPrefix(filter, StreamLevel+"/")
	if !ok {
		return StreamFilter{}, false
	}
	f.Stream, filter, _ = strings.Cut(filter, "/")
	level, rest, _ := strings.Cut(filter, "/")
	if level == FullLevel {
		f.IsFull = true
		filter = rest
		level, rest, _ = strings.Cut(filter, "/")
	}
	if strings.HasPrefix(level, "$") && strings.Contains(level, "=") {
		f.Start = level
		filter = rest
	}
	f.Topics = filter
	if filter == "" && !f.IsFull { // with FullLevel, no message would match what the client has written
		f.Topics = "#"
	}
	return f, true
}

// String undoes ParseStreamFilter.
func (f StreamFilter) String() string { return TenantPrefix(f.Tenant) + f.Head() + f.Topics }

// Head returns the levels before Topics, with a slash at their end and without the tenant.
func (f StreamFilter) Head() string {
	head := StreamLevel + "/" + f.Stream + "/"
	if f.IsFull {
		head += FullLevel + "/"
	}
	if f.Start != "" {
		head += f.Start + "/"
	}
	return head
}

// PublishedTopic returns the topic of a message, from the one under which it is sent to a client
// with a mount point.
func PublishedTopic(mount, sent string) string {
	own, _ := strings.CutPrefix(sent, mount)
	if head := StreamHeadOf(own); head != "" {
		return mount + strings.TrimPrefix(own, head)
	}
	return sent
}

// StreamHeadOf returns the levels that FullLevel has put before the topic of a message, or "".
func StreamHeadOf(sent string) string {
	if f, ok := ParseStreamFilter(sent); ok && f.IsFull {
		return f.Head()
	}
	return ""
}

// FullTopics returns Topics with the prefix of the tenant.
func (f StreamFilter) FullTopics() string { return TenantPrefix(f.Tenant) + f.Topics }

// Right returns what a client must be allowed to subscribe to, in order to read the history of a
// topic or a filter within the tenant. It leaves out the start, so that rules need not know it.
func (f StreamFilter) Right(topics string) string {
	return TenantPrefix(f.Tenant) + StreamLevel + "/" + f.Stream + "/" + topics
}
