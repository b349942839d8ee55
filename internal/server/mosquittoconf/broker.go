package mosquittoconf

import (
	"cmp"
	"math"
	"path/filepath"
	"strconv"
	"strings"
)

const capabilities = "mqtt.options.capabilities."

func (c *converter) convertStorage() {
	c.settings.DataDir = c.DataDir
	dir := c.broker.take("persistence_location").text()
	name := c.broker.take("persistence_file").text()
	c.settings.Storage = "memory"
	if c.flag(&c.broker, "persistence", false) || c.Persistent {
		c.settings.Storage = "disk"
		c.DB = c.locate(filepath.Join(dir, cmp.Or(name, "mosquitto.db")))
	}
	if l := c.plugins.sqlite; l != nil {
		c.settings.Storage = "disk"
		c.note(l, "Shoal stores its data by itself, and does not read its database")
	}
	if l := c.broker.peek("pid_file"); l != nil {
		c.PIDFile = c.locate(l.value)
	}
	if l := c.broker.take("persistent_client_expiration"); l != nil {
		word := l.word()
		const day = 24 * 3600
		units := map[byte]uint64{
			's': 1, 'h': 3600, 'd': day, 'w': 7 * day, 'm': 30 * day, 'y': 365 * day,
		}
		n, err := strconv.ParseUint(word[:len(word)-1], 10, 32)
		seconds := n * units[word[len(word)-1]]
		if err != nil || seconds == 0 {
			c.refuse(l, "write a number with s, h, d, w, m or y, such as 14d")
		}
		c.SessionExpiry = uint32(min(seconds, math.MaxUint32))
		c.settings.set(capabilities+"maximum-session-expiry-interval", c.SessionExpiry)
	}
}

func (c *converter) convertLimits() {
	b := &c.broker
	set := c.settings.set
	if n, l := c.number(b, "max_keepalive", 0, math.MaxUint16); l != nil && n%math.MaxUint16 != 0 {
		set("limits.keep-alive-maximum", n)
	}
	if n, l := c.number(b, "sys_interval", 0, math.MaxUint16); l != nil {
		set("mqtt.options.sys-topic-resend-interval", cmp.Or(n, -1))
	}
	if n, _ := c.number(b, "global_max_clients", math.MinInt32, math.MaxInt32); n > 0 {
		set("limits.total.sessions", n)
	}
	if n, _ := c.number(b, "global_max_connections", math.MinInt32, math.MaxInt32); n > 0 {
		set("limits.connections", n)
	}
	const leastMemory = 128 << 20
	if n, l := c.number(b, "memory_limit", 0, math.MaxInt64); n >= leastMemory {
		set("limits.memory", strconv.FormatInt(n>>20, 10)+"MiB")
	} else if n > 0 {
		c.note(l, "it is too little for the whole process; set limits.memory to 128MiB or more")
	}
	if !c.flag(b, "retain_available", true) {
		set(capabilities+"retain-available", false)
	}
	if c.flag(b, "upgrade_outgoing_qos", false) {
		set("customs.upgrade-outgoing-qos", true)
	}
	if c.flag(b, "queue_qos0_messages", false) {
		set("customs.queue-qos0-messages", true)
	}
	c.convertQueues()
	c.convertPacketSize()
}

// convertQueues converts the limits of a queue. Those of Shoal include the messages in flight.
func (c *converter) convertQueues() {
	b := &c.broker
	set := c.settings.set
	inFlight, _ := c.number(b, "max_inflight_messages", 0, math.MaxUint16)
	if inFlight > 0 {
		set("limits.in-flight", inFlight)
	}
	inFlightBytes, _ := c.number(b, "max_inflight_bytes", 0, math.MaxInt32)
	if inFlightBytes > 0 {
		set("limits.in-flight-bytes", inFlightBytes)
	}
	messages, messagesLine := c.number(b, "max_queued_messages", math.MinInt32, math.MaxInt32)
	bytes, _ := c.number(b, "max_queued_bytes", 0, math.MaxInt64)
	if messages > 0 {
		set("limits.queued-messages", min(messages+cmp.Or(inFlight, 20), math.MaxInt32))
	} else if messagesLine != nil {
		set("limits.queued-messages", math.MaxInt32)
	}
	if bytes > 0 {
		set("limits.queued-bytes", min(min(bytes, math.MaxInt32)+inFlightBytes, math.MaxInt32))
	} else if messagesLine != nil {
		set("limits.queued-bytes", math.MaxInt32)
	}
	// A full bridge slows the local publishers down, where mosquitto drops its messages.
	if (messagesLine != nil || bytes > 0) && len(c.settings.Bridges) > 0 {
		set("limits.client-queues-only", true)
	}
	if messagesLine != nil && messages <= 0 && bytes == 0 {
		c.note(messagesLine, "a queue has at most 2 GiB; limits.queued-bytes changes that")
	}
}

func (c *converter) convertPacketSize() {
	const (
		largest = 256<<20 - 1
		header  = 1024 // room for the topic and the properties
	)
	packet, _ := c.number(&c.broker, "max_packet_size", 20, math.MaxUint32)
	payload, l := c.number(&c.broker, "message_size_limit", 0, largest)
	if payload > 0 && (packet == 0 || payload+header < packet) {
		packet = payload + header
		c.note(l, "Shoal limits the whole packet, to %d bytes more than this, and disconnects a "+
			"client that exceeds it", header)
	}
	if packet > 0 {
		c.settings.set(capabilities+"maximum-packet-size", min(packet, largest))
	}
}

// logLevels are the levels of Shoal, each with the values of log_type that need it.
var logLevels = []struct{ level, types string }{
	{"debug", " all debug internal "},
	{"info", " notice information subscribe unsubscribe websockets "},
	{"warn", " warning "},
	{"error", " error "},
	{"none", " none "},
}

func (c *converter) convertLog() {
	lowest := len(logLevels)
	for _, l := range c.broker.all("log_type") {
		i := 0
		for i < len(logLevels) && !strings.Contains(logLevels[i].types, " "+l.word()+" ") {
			i++
		}
		lowest = min(lowest, i)
		if i == len(logLevels) {
			c.refuse(l, "write a type such as error, warning, information or all")
		}
	}
	level := "info"
	if lowest < len(logLevels) {
		level = logLevels[lowest].level
	}
	connections := c.flag(&c.broker, "connection_messages", true)
	if !c.convertLogDestinations() || level == "none" {
		c.settings.set("log.enable", false)
		return
	}
	c.settings.set("log.level", level)
	c.settings.set("log.connections", connections)
}

// convertLogDestinations reports whether there is a log.
func (c *converter) convertLogDestinations() bool {
	var file string
	var console, none bool
	for _, l := range c.broker.all("log_dest") {
		switch kind := l.word(); kind {
		case "none":
			file = ""
			console = false
			none = true
		case "stdout", "stderr":
			console = true
		case "file":
			path := strings.TrimSpace(strings.TrimPrefix(l.value, kind))
			if path == "" || strings.HasPrefix(path, "/var/log/mosquitto") {
				console = true
				c.note(l, "the file is mosquitto's; Shoal logs to standard error, which systemd "+
					"passes to the journal, unless you set log.filename")
			} else {
				file = c.locate(path)
			}
		case "syslog", "topic", "dlt", "android":
			console = true
			c.note(l, "Shoal logs to standard error instead, which systemd passes to the journal")
		default:
			c.refuse(l, "write stdout, stderr, file, syslog, topic or none")
		}
	}
	if file != "" {
		c.logFile = file
		c.settings.set("log.filename", file)
		c.settings.set("log.output", map[bool]string{true: "both", false: "file"}[console])
	}
	return !none || console || file != ""
}
