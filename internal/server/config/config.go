package config

import "time"

// Config has the settings of a program. A field can have these tags:
//
//	key      the key in the file; key2 is an older name of the key
//	empty    what it means if the key has no value: allowed, literal or refused; see empty.go.
//	         Each key has this tag, and a section or a list of sections may have it.
//	flag     the flag on the command line
//	default  the default, in the format of a flag
//	is       the kind of value: path (a file that must exist), optional-path, dir (a file or
//	         directory that the program creates), secret, url (it may contain a secret), word (its
//	         case is ignored), bytes, seconds, address (empty means none), template or
//	         expression
//	only     the program that has this setting: cluster or single (default: both)
//	doc      the description in -h, in the schema and in docs/configuration.md
//	comqtt   the description among comqtt's keys there; a key without doc is only among these
type Config struct {
	DataDir             string         `key:"data-dir" empty:"allowed" flag:"data-dir" is:"dir" doc:"directory for data (default: data, beside the configuration file or else in the working directory)"`
	Storage             string         `key:"storage" empty:"allowed" default:"disk" is:"word" doc:"where sessions and retained messages are stored: memory, disk, badger or redis; in a cluster, disk and badger mean the replicated log on disk"`
	StorageWay          int            `key:"storage-way" empty:"allowed" flag:"storage-way" default:"1" comqtt:"where sessions and retained messages are stored: 0 in memory, 1 on disk (in a cluster the replicated log), 2 on disk (badger; in a cluster the same as 1), 3 in Redis"`
	StoragePath         string         `key:"storage-path" empty:"allowed" flag:"storage-path" is:"dir" only:"single" doc:"directory of the store, for disk or badger (default DATA-DIR/mqtt.db or DATA-DIR/badger)"`
	AcceptLoss          bool           `key:"accept-loss" empty:"allowed" flag:"accept-loss" only:"single" doc:"open a damaged store on the disk even though its last changes may be missing; copy its directory first, and set this for one start only"`
	StorageURL          string         `key:"storage-url" empty:"allowed" flag:"storage" is:"url" doc:"URL of the Redis server, in the format of package storage/redis; it replaces redis.options and implies the storage redis; the flag also takes the name of a storage"`
	StorageURLFile      string         `key:"storage-url-file" empty:"literal" is:"path" doc:"file with the URL, if that has a password"`
	Restore             string         `key:"restore" empty:"allowed" flag:"restore" is:"path" doc:"backup to restore into the empty broker at its first start, before the listeners open and the bridges connect; this can also be the store of a single broker, whose data is imported once"`
	Durability          string         `key:"durability" empty:"allowed" flag:"durability" is:"word" doc:"where a message for a persistent session must be stored before it is acknowledged: memory, quorum or fsync (default: fsync for nodes with sessions on their own disks, otherwise quorum)"`
	WriteDelay          time.Duration  `key:"write-delay" empty:"allowed" default:"5s" doc:"how long a single broker may delay writing changes that no client waits for, such as retained QoS 0 messages; 0 writes them immediately, and also makes a cluster node with the durability quorum sync them after 50 ms instead of 250 ms"`
	DrainTimeout        time.Duration  `key:"drain-timeout" empty:"allowed" flag:"drain-timeout" default:"20s" doc:"how long the server may take to shut down gracefully"`
	Leave               bool           `key:"leave" empty:"allowed" flag:"leave" only:"cluster" doc:"leave the cluster permanently when the server stops"`
	SharedStrategy      string         `key:"shared-strategy" empty:"allowed" flag:"shared-strategy" default:"round-robin" is:"word" doc:"which member of a shared subscription gets a message: round-robin (in turn, in the whole cluster), local-first (in turn, among those on the node of the publisher if there are any), random, sticky (one active member, and the others stand by), by-client (the same member for each publisher) or least-loaded"`
	BridgeWay           int            `key:"bridge-way" empty:"allowed" comqtt:"0 no bridge, 1 Kafka, 2 a webhook"`
	BridgePath          string         `key:"bridge-path" empty:"allowed" is:"path" comqtt:"configuration file of the bridge"`
	PprofEnable         bool           `key:"pprof-enable" empty:"allowed" flag:"pprof" doc:"serve Go's pprof profiles on 127.0.0.1:6060"`
	Dashboard           bool           `key:"dashboard-enable" empty:"allowed" default:"true" doc:"serve the dashboard on the info listener"`
	DashboardCfg        DashboardUsers `key:"dashboard"`
	Auth                Auth           `key:"auth" empty:"refused"`
	Cluster             Cluster        `key:"cluster" only:"cluster"`
	MQTT                MQTT           `key:"mqtt"`
	Listeners           []Listener     `key:"listeners" doc:"listeners for clients; they replace the defaults of mqtt.tcp and mqtt.ws"`
	Sources             []Named        `key:"sources" empty:"refused" doc:"up to 1000 sources of users, by name"`
	Bridges             []Named        `key:"bridges" doc:"up to 1000 bridges to other systems, by name"`
	Rules               []MessageRule  `key:"rules" doc:"rules that reshape messages, and publish them or give them to a bridge"`
	RuleEngine          RuleEngine     `key:"rule-engine"`
	Delayed             Delayed        `key:"delayed"`
	Streams             []Named        `key:"streams" doc:"up to 1000 histories of messages that clients can read later, by name; give all nodes the same"`
	Tenants             Tenants        `key:"tenants"`
	Presence            bool           `key:"presence" empty:"allowed" flag:"presence" doc:"publish to $presence/CLIENT whenever a client comes online or goes offline; set it on all nodes"`
	Origin              Origin         `key:"origin"`
	Sparkplug           Sparkplug      `key:"sparkplug"`
	Rewrites            []TopicRewrite `key:"rewrites" doc:"up to 1000 rules that translate the topics of devices"`
	Subscriptions       []AtConnect    `key:"subscriptions" doc:"up to 1000 subscriptions that the broker makes for clients when they connect"`
	OpenTelemetry       OpenTelemetry  `key:"opentelemetry"`
	Limits              Limits         `key:"limits"`
	ResponseInformation string         `key:"response-information" empty:"allowed" doc:"Response Information for MQTT 5 clients that ask for it, such as replies/%c; %c is the client ID, %u the user, and %% a percent sign (default: none)"`
	Customs             Customs        `key:"customs"`
	Redis               Redis          `key:"redis"`
	Log                 Log            `key:"log"`
}

// DashboardUsers says who may use the info listener.
type DashboardUsers struct {
	SecretFile string `key:"secret-file" empty:"refused" is:"path" doc:"file with the token for the info listener; the same as mqtt.info.token-file"`
	UsersFile  string `key:"users-file" empty:"refused" is:"optional-path" doc:"JSON file with users and their bcrypt hashes, who have the role operate on the info listener"`
}

// Auth says where users and their rules come from.
type Auth struct {
	Way           int    `key:"way" empty:"refused" flag:"auth-way" comqtt:"0, if it is written: clients from all machines are accepted; 1 or 2: the datasource decides"`
	Datasource    int    `key:"datasource" empty:"allowed" flag:"auth-ds" comqtt:"where users and rules come from: 0 none, 1 Redis, 2 MySQL, 3 PostgreSQL, 4 an HTTP service, 5 a file in the format of package auth/file"`
	ConfPath      string `key:"conf-path" empty:"allowed" flag:"auth-path" is:"path" comqtt:"configuration file of the datasource"`
	BlacklistPath string `key:"blacklist-path" empty:"refused" is:"path" comqtt:"file with rules that are applied before the datasource's rules; ignored if auth.way is 0"`

	Recheck time.Duration `key:"recheck" empty:"refused" comqtt:"how often connected clients are checked again, which disconnects users who were removed from Redis or a database, or whom the HTTP service refuses at review-url (default: each minute)"`

	PasswordFile   string `key:"password-file" empty:"refused" flag:"password-file" is:"path" doc:"password_file of mosquitto with the users of the source default"`
	ACLFile        string `key:"acl-file" empty:"refused" flag:"acl-file" is:"path" doc:"acl_file of mosquitto with the access rules (default: clients may do everything); without password-file, clients may give any user name"`
	AllowAnonymous bool   `key:"allow-anonymous" empty:"allowed" flag:"allow-anonymous" doc:"accept clients without a login: from any machine if there is no source of users, or in addition to the users of password-file"`

	StrictACLFile    bool `key:"strict-acl-file" empty:"refused" doc:"apply acl-file more strictly than mosquitto: refuse subscriptions that it does not allow completely, and lines that match nothing; let deny win over all lines"`
	FilterOnDelivery bool `key:"filter-on-delivery" empty:"allowed" comqtt:"accept subscriptions that the rules of the datasource do not allow completely, and deliver only what they allow, as with acl-file"`
}

// AcceptsAll reports whether there is no authentication.
func (a *Auth) AcceptsAll() bool { return a.Way == 0 && a.PasswordFile == "" }

// Cluster has the settings of a node in a cluster.
type Cluster struct {
	Name          string   `key:"name" empty:"refused" flag:"cluster-name" doc:"name of the cluster, such as production, which Redis records; a node with another name, or none, then cannot use the same Redis and prefix"`
	NodeName      string   `key:"node-name" empty:"allowed" flag:"node-name" doc:"name of the node; it must be unique in the cluster and stay the same after a restart"`
	BindAddr      string   `key:"bind-addr" empty:"allowed" flag:"bind-ip" default:"127.0.0.1" doc:"IP address on which the node listens for other nodes; for clients, see -tcp and -ws"`
	BindPort      int      `key:"bind-port" empty:"allowed" flag:"gossip-port" default:"7946" doc:"port for gossip, with which the nodes find each other"`
	AdvertiseAddr string   `key:"advertise-addr" empty:"allowed" flag:"advertise" doc:"address at which other nodes reach this one (default: bind-addr; if that is 0.0.0.0, the address that this machine uses to reach the members)"`
	AdvertisePort int      `key:"advertise-port" empty:"allowed" doc:"gossip port at which other nodes reach this one, if a port mapping changes it (default: bind-port)"`
	Members       []string `key:"members" empty:"allowed" flag:"members" doc:"gossip addresses of other nodes, separated by commas; one running node is enough, and the list may contain this node"`
	RaftPort      int      `key:"raft-port" empty:"allowed" flag:"raft-port" doc:"port for raft (default: the gossip port + 1000, which is 8946)"`
	RaftDir       string   `key:"raft-dir" empty:"allowed" flag:"raft-dir" is:"dir" doc:"directory of the replicated log (default DATA-DIR/NODE-NAME/raft)"`
	RaftBootstrap bool     `key:"raft-bootstrap" empty:"allowed" flag:"raft-bootstrap" doc:"create a new cluster if there is none to join; set this on exactly one node"`
	RaftExpect    int      `key:"raft-expect" empty:"allowed" flag:"raft-expect" doc:"instead of -raft-bootstrap: create a new cluster as soon as this number of nodes see each other; set the same number on all of them"`
	RaftLogLevel  string   `key:"raft-log-level" empty:"allowed" flag:"raft-log-level" default:"error" is:"word" doc:"set this and the log level to debug to see the messages of raft and gossip"`
	SnapshotBytes uint32   `key:"raft-snapshot-bytes" empty:"allowed" flag:"raft-snapshot-bytes" is:"bytes" doc:"maximum number of bytes by which the replicated log grows before the node takes a snapshot and deletes old entries; 0 means the default, 64 MiB"`
	GRPCEnable    bool     `key:"grpc-enable" empty:"allowed" flag:"grpc-enable" doc:"send the traffic of raft through the gRPC port as well; -raft-port is then not opened"`
	GRPCPort      int      `key:"grpc-port" empty:"allowed" flag:"grpc-port" doc:"port for gRPC, with which the nodes send messages to each other (default: the gossip port + 10000, which is 17946)"`
	Proxy         string   `key:"proxy" empty:"allowed" flag:"node-proxy" doc:"address of an HTTP proxy for the connections to other nodes; the UDP packets of gossip do not use it"`
	Witness       bool     `key:"witness" empty:"allowed" flag:"witness" doc:"run as a witness, the third node for two servers, which only votes and keeps the replicated log; the settings for clients, bridges, message rules and Redis then have no effect"`
	Disposable    bool     `key:"disposable" empty:"allowed" flag:"disposable" doc:"run as a stateless replica without a disk or a fixed name; the replicas find their cluster through Redis, and form it again if they lose their majority"`
	Voters        int      `key:"voters" empty:"allowed" default:"5" doc:"maximum number of nodes that vote in raft, an odd number"`
	Secret        string   `key:"secret" empty:"refused" is:"secret" doc:"secret of all nodes, which encrypts and authenticates their traffic; shoalctl secret generates one. If there are several, separated by white space, the first is used and all are accepted. A secret is required unless the node listens only on loopback or has cluster.tls; none leaves the cluster unprotected"`
	SecretFile    string   `key:"secret-file" empty:"refused" flag:"secret-file" is:"path" doc:"file with the secret of all nodes; SIGHUP reads it again"`
	TLS           NodeTLS  `key:"tls" empty:"refused"`
	GossipKeyFile string   `key:"gossip-key-file" empty:"refused" is:"path" doc:"file with the keys for gossip in base64, one on each line; the first one is used to encrypt, all to decrypt"`

	ServerReference string        `key:"server-reference" empty:"allowed" flag:"server-reference" doc:"host:port at which clients reach this node; other nodes send it to MQTT 5 clients in a drain or a rebalance (default: mqtt.tcp or the first TCP or TLS listener, if it names a host)"`
	RemoveLostAfter time.Duration `key:"remove-lost-after" empty:"allowed" flag:"remove-lost-after" default:"10m" doc:"how long the cluster waits for a lost node before it removes the node and its vote"`
}

// NodeTLS has the TLS settings for the connections between nodes.
type NodeTLS struct {
	Cert       string `key:"cert" empty:"refused" is:"path" doc:"certificate of the node, valid for servers and clients"`
	Key        string `key:"key" empty:"refused" is:"path" doc:"key of the certificate"`
	CA         string `key:"ca" empty:"refused" is:"path" doc:"certificates of the authorities that sign the nodes' certificates"`
	ServerName string `key:"server-name" empty:"refused" doc:"name for which the certificates of all nodes are valid"`
}

// MQTT has the listeners for clients and the capabilities of the broker.
type MQTT struct {
	TCP       string   `key:"tcp" empty:"allowed" flag:"tcp" default:":1883" is:"address" doc:"address for MQTT clients over TCP, or over TLS if mqtt.tls has a certificate; empty: no listener"`
	WS        string   `key:"ws" empty:"allowed" flag:"ws" default:":1882" is:"address" doc:"address for MQTT clients over WebSocket, on any path; empty: no listener"`
	HTTP      string   `key:"http" empty:"allowed" flag:"http" default:":8080" is:"address" doc:"address of the info listener, an HTTP server with /livez, /readyz, /metrics, the HTTP API and the dashboard; empty: no listener"`
	WSOrigins []string `key:"ws-origins" empty:"refused" doc:"web pages that may connect by WebSocket, such as *.example.org; they count as clients on the machine of their browser (default: all may connect, and pages of other sites count as other machines)"`
	WSProxies []string `key:"ws-trusted-proxies" empty:"allowed" doc:"addresses or networks of HTTP proxies whose header X-Forwarded-For is used as the address of a WebSocket client"`
	QUIC      string   `key:"quic" empty:"allowed" flag:"quic" is:"address" doc:"address for MQTT clients over QUIC; if mqtt.tls has no certificate, one for localhost is generated (default: no listener)"`
	Sources   []string `key:"sources" empty:"refused" doc:"sources of users for mqtt.tcp, mqtt.ws, mqtt.quic, the sockets of systemd, and listeners that name none (default: only clients on this machine, and those with a certificate)"`
	Info      Info     `key:"info"`
	TLS       TLS      `key:"tls"`
	Options   Options  `key:"options"`
}

// Info has the tokens and the certificate of the info listener.
type Info struct {
	Token     string `key:"token" empty:"refused" is:"secret" doc:"token with the role read, for the header Authorization: Bearer; if it is set, requests from this machine need credentials too"`
	TokenFile string `key:"token-file" empty:"refused" is:"path" doc:"file with the token"`

	OperatorToken     string `key:"operator-token" empty:"literal" is:"secret" doc:"token with the role operate, of at least 16 characters (default: the server creates one in DATA-DIR/operator.token)"`
	OperatorTokenFile string `key:"operator-token-file" empty:"allowed" flag:"operator-token-file" is:"path" doc:"file with the token that has the role operate (default: the server creates DATA-DIR/operator.token)"`
	TokensFile        string `key:"tokens-file" empty:"allowed" flag:"tokens-file" is:"path" doc:"file with further tokens for the info listener; each line has a name, the role read or operate, and a token of at least 16 characters"`
	Cert              string `key:"cert" empty:"refused" is:"path" doc:"certificate with which the info listener serves HTTPS instead of HTTP; it is loaded again when the file changes"`
	Key               string `key:"key" empty:"refused" is:"path" doc:"key of the certificate"`
}

// TLS has the TLS settings of a listener.
type TLS struct {
	CACert       string   `key:"ca-cert" empty:"refused" is:"path" doc:"certificates of the authorities that sign the clients' certificates; if it is set, clients must have one"`
	CertOptional bool     `key:"cert-optional" empty:"allowed" doc:"also accept connections without a client certificate, and leave them to the sources of users"`
	ServerCert   string   `key:"server-cert" empty:"refused" is:"path" doc:"server certificate; it is loaded again when the file changes"`
	ServerKey    string   `key:"server-key" empty:"refused" is:"path" doc:"key of the certificate"`
	SNICerts     []string `key:"sni-certs" empty:"allowed" is:"path" doc:"additional certificates for other server names (SNI); each file has a certificate and its key"`
	CRLs         []string `key:"crl" empty:"refused" is:"path" doc:"certificate revocation lists of the authorities in ca-cert; they are loaded again when a file changes"`
	OCSP         string   `key:"ocsp" empty:"allowed" is:"path" doc:"OCSP response for server-cert in DER format, which is sent to clients; it is loaded again when the file changes"`
	ZeroRTT      bool     `key:"zero-rtt" empty:"allowed" doc:"let QUIC clients that reconnect send data at once (0-RTT); an attacker can replay this data"`

	MinVersion   string   `key:"min-version" empty:"refused" is:"word" doc:"oldest version of TLS that clients may use: 1.0, 1.1, 1.2 or 1.3 (default 1.2)"`
	MaxVersion   string   `key:"max-version" empty:"allowed" is:"word" doc:"newest version of TLS that clients may use; QUIC always has 1.3 (default 1.3)"`
	CipherSuites []string `key:"cipher-suites" empty:"refused" doc:"cipher suites for TLS 1.2 and older, by the names of IANA or OpenSSL; the word default stands for those with ECDHE and AES or ChaCha20, except CBC with SHA-256"`
	RecordSize   int      `key:"record-size" empty:"allowed" is:"bytes" doc:"maximum size of the data in a TLS record, from 64 to 16384 bytes, for devices with small buffers (default: what the client asks for; 16384 ignores the client's request)"`
}

// Listener is a listener for clients.
type Listener struct {
	Address         string   `key:"address" empty:"refused" doc:"URL: tcp://, tls://, ws://, wss://, unix:// or quic://"`
	Sources         []string `key:"sources" empty:"refused" doc:"sources of users that are asked in this order; anonymous accepts all clients, or only those without a user name if it follows another source"`
	Tenant          string   `key:"tenant" empty:"refused" doc:"tenant of all clients of the listener; a client whose user has another tenant is refused"`
	MountPoint      string   `key:"mount-point" empty:"refused" doc:"prefix that is added to all topics of the listener's clients, without the clients seeing it; access rules must include it"`
	UserAsClientID  bool     `key:"user-as-client-id" empty:"refused" doc:"replace the client ID by the user, and refuse clients without one"`
	Connections     int      `key:"connections" empty:"refused" doc:"maximum number of connections; 0 means no limit"`
	ServerReference string   `key:"server-reference" empty:"allowed" doc:"host:port at which clients reach this listener, to which other nodes redirect MQTT 5 clients from the same kind of listener (default: the listener's port, with its own host or the host of cluster.server-reference); a change needs a restart"`
	TLS             TLS      `key:"tls" empty:"refused"`
	TrustedProxies  []string `key:"trusted-proxies" empty:"allowed" doc:"addresses or networks of proxies whose connections start with a header of the PROXY protocol"`
}

// Options are options of the broker, with the keys of comqtt's files.
type Options struct {
	SysTopicResendInterval int          `key:"sys-topic-resend-interval" empty:"allowed" default:"10" is:"seconds" doc:"interval in seconds at which the topics of $SYS are published; -1 turns them off"`
	Capabilities           Capabilities `key:"capabilities"`
}

// Capabilities says which features of MQTT clients may use. A key that is missing in the file has
// its default, even if the file has other keys of this section.
type Capabilities struct {
	MaximumSessionExpiryInterval uint32 `key:"maximum-session-expiry-interval" empty:"allowed" default:"4294967295" is:"seconds" doc:"maximum Session Expiry Interval in seconds"`
	MaximumPacketSize            uint32 `key:"maximum-packet-size" empty:"allowed" is:"bytes" doc:"maximum size of a packet in bytes; 0 means the default"`
	ReceiveMaximum               uint16 `key:"receive-maximum" empty:"allowed" default:"1024" doc:"maximum number of unacknowledged QoS 1 and 2 messages from a client"`
	TopicAliasMaximum            uint16 `key:"topic-alias-maximum" empty:"allowed" default:"1024" doc:"maximum number of topic aliases of a client; 0 disables them"`
	MaximumQoS                   int    `key:"maximum-qos" empty:"allowed" default:"2" doc:"maximum QoS of messages: 0, 1 or 2"`
	RetainAvailable              bool   `key:"retain-available" empty:"allowed" default:"1" doc:"0 refuses retained messages"`
	WildcardSubAvailable         bool   `key:"wildcard-sub-available" empty:"allowed" default:"1" doc:"0 refuses wildcards in subscriptions"`
	SubIDAvailable               bool   `key:"sub-id-available" empty:"allowed" default:"1" doc:"0 refuses Subscription Identifiers"`
	SharedSubAvailable           bool   `key:"shared-sub-available" empty:"allowed" default:"1" doc:"0 refuses shared subscriptions"`
	MinimumProtocolVersion       int    `key:"minimum-protocol-version" empty:"allowed" default:"3" doc:"oldest version that clients may use: 3 for MQTT 3.1, 4 for 3.1.1, 5 for 5.0"`
}

// Limits has the limits for each client. Zero means the default of the broker.
type Limits struct {
	InFlight             uint16        `key:"in-flight" empty:"allowed" doc:"maximum number of unacknowledged QoS 1 and 2 messages to a client"`
	InFlightMinimum      uint16        `key:"in-flight-minimum" empty:"allowed" doc:"number of unacknowledged messages that a new connection starts with; this window grows to the number that the client acknowledges in a second"`
	InFlightBytes        int           `key:"in-flight-bytes" empty:"allowed" is:"bytes" doc:"maximum size of the unacknowledged messages to a client in bytes; a single message may be larger"`
	QueuedMessages       int           `key:"queued-messages" empty:"allowed" doc:"maximum number of messages in the queue of a client"`
	QueuedBytes          int           `key:"queued-bytes" empty:"allowed" is:"bytes" doc:"maximum size of the queue of a client in bytes"`
	ClientQueuesOnly     bool          `key:"client-queues-only" empty:"allowed" doc:"apply queued-messages and queued-bytes only to clients, so that bridges and message rules are limited by the disk"`
	QoS0Wait             time.Duration `key:"qos0-wait" empty:"allowed" doc:"time that a QoS 0 message may wait for a slow client before it is dropped; the messages of a burst that has ended may wait four times as long"`
	BurstBytes           int           `key:"burst-bytes" empty:"allowed" is:"bytes" doc:"bytes by which a client that keeps reading may exceed the default limits for its queue and for waiting QoS 0 messages during a burst; 1 turns this off"`
	WhenFull             string        `key:"when-full" empty:"allowed" default:"wait" is:"word" doc:"what happens when the queue of a client is full: wait (apply backpressure for as long as the client keeps reading, but only for 3 s if other subscribers want the messages too), wait-always, drop-newest or drop-oldest"`
	RefuseWhenFull       []string      `key:"refuse-when-full" empty:"refused" doc:"clients and shared groups that apply backpressure when their queue is full, as bridges and message rules do: client:CLIENTID, or group:SHARENAME"`
	DropWhenFull         []string      `key:"drop-when-full" empty:"refused" doc:"bridges that drop messages when their queue is full, instead of applying backpressure; shoal.rules stands for the message rules"`
	ConnectTimeout       time.Duration `key:"connect-timeout" empty:"allowed" doc:"time after which a connection without a CONNECT is closed"`
	WriteTimeout         time.Duration `key:"write-timeout" empty:"allowed" doc:"time after which a connection is closed if the client reads nothing (default: 30s, or one and a half times the Keep Alive if that is longer)"`
	StickyTimeout        time.Duration `key:"sticky-timeout" empty:"allowed" doc:"time after which a standby replaces the active member of a sticky group if that member has messages and acknowledges none; the status warns after half of this time (default: 30s)"`
	KeepAliveMaximum     uint16        `key:"keep-alive-maximum" empty:"refused" is:"seconds" doc:"maximum Keep Alive in seconds"`
	MessageExpiryMaximum uint32        `key:"message-expiry-maximum" empty:"refused" is:"seconds" doc:"maximum Message Expiry Interval in seconds; it is also given to messages that have none, including retained ones, but not to those in a stream"`
	Subscriptions        int           `key:"subscriptions" empty:"allowed" doc:"maximum number of subscriptions of a session"`
	Connections          int           `key:"connections" empty:"refused" doc:"maximum number of connections to this node"`
	FileReserve          int           `key:"file-reserve" empty:"allowed" doc:"number of file descriptors that are reserved for stores and other nodes, and not used for clients (default: 64 and an eighth of ulimit -n, at most 4096)"`
	ConnectionsPerIP     int           `key:"connections-per-ip" empty:"refused" doc:"maximum number of connections from one IP address"`
	ConnectionsPerSecond float64       `key:"connections-per-second" empty:"refused" doc:"maximum number of new connections per second to this node"`
	PublishesPerClient   float64       `key:"publishes-per-client" empty:"refused" doc:"maximum number of messages per second from a connection"`
	TopicLevels          int           `key:"topic-levels" empty:"allowed" doc:"maximum number of levels of a topic or a filter"`
	TopicLength          int           `key:"topic-length" empty:"allowed" is:"bytes" doc:"maximum length of a topic or a filter in bytes"`
	UserProperties       int           `key:"user-properties" empty:"allowed" doc:"maximum number of User Properties in a packet"`
	Memory               string        `key:"memory" empty:"allowed" default:"auto" doc:"memory limit of the process, such as 512MiB, near which new work is refused; by default a packet can be as large as 1/32 of it; auto means 90% of the container's memory or 80% of the machine's, and 0 means no limit"`
	BacklogBytes         int           `key:"backlog-bytes" empty:"refused" flag:"backlog-bytes" is:"bytes" doc:"maximum size of the queued messages on disk in bytes, at which the broker applies backpressure; 0 means no limit"`
	BacklogWindow        int           `key:"backlog-window" empty:"allowed" flag:"backlog-window" doc:"number of messages of a backlog that are read from the disk at a time; 0 adapts it to the number of messages in flight"`
	TableBytes           int           `key:"table-bytes" empty:"allowed" is:"bytes" doc:"maximum size of built-in users, message rules, delayed messages and presence together, in bytes; 0 means 1 GiB"`
	StreamReaders        int           `key:"stream-readers" empty:"allowed" doc:"maximum number of subscriptions to streams that are read on this node at a time; 0 means 1000"`
	DeadLetterBytes      int           `key:"dead-letter-bytes" empty:"allowed" is:"bytes" doc:"maximum size of the dead letters of each bridge, and of the message rules, in bytes, beyond which the oldest are dropped; 0 means 1 GiB"`
	DeadLetterAge        time.Duration `key:"dead-letter-age" empty:"allowed" doc:"how long a dead letter is kept; 0 means seven days"`
	Flapping             Flapping      `key:"flapping"`
	Total                Total         `key:"total"`
}

// Flapping says when a client that connects too often is banned.
type Flapping struct {
	Connections int           `key:"connections" empty:"refused" doc:"number of times that a client ID may connect to this node within the window; one more bans it on all nodes; 0 means no limit"`
	Window      time.Duration `key:"window" empty:"allowed" default:"1m" doc:"time within which the connections are counted"`
	Ban         time.Duration `key:"ban" empty:"allowed" default:"5m" doc:"how long the client ID is banned"`
}

// Total has the limits for all clients together.
type Total struct {
	Sessions         int `key:"sessions" empty:"refused" doc:"maximum number of sessions, including those of offline clients; 0 means no limit"`
	Subscriptions    int `key:"subscriptions" empty:"refused" doc:"maximum number of subscriptions in all sessions; 0 means no limit"`
	QueuedBytes      int `key:"queued-bytes" empty:"refused" is:"bytes" doc:"maximum size of the queues of all clients together in bytes, at which the longest queues lose messages; 0 means no limit"`
	RetainedMessages int `key:"retained-messages" empty:"refused" doc:"maximum number of retained messages; 0 means no limit"`
	RetainedBytes    int `key:"retained-bytes" empty:"refused" is:"bytes" doc:"maximum size of all retained messages in bytes (topics, payloads and properties); 0 means no limit"`
}

// Customs has options for clients that expect the behaviour of another broker.
type Customs struct {
	UpgradeOutgoingQoS         bool   `key:"upgrade-outgoing-qos" empty:"allowed" doc:"deliver messages with the QoS of the subscription, even if they were published with a lower QoS"`
	QueueQoS0Messages          bool   `key:"queue-qos0-messages" empty:"allowed" doc:"keep QoS 0 messages for a persistent session while its client is offline"`
	NoWillOnTakeover           bool   `key:"no-will-on-takeover" empty:"allowed" doc:"do not publish the will of a connection that is taken over by a new connection with the same client ID"`
	CheckRetainSource          bool   `key:"check-retain-source" empty:"refused" doc:"send a retained message to new subscribers only if its publisher is still allowed to publish it"`
	RefusalCodes               bool   `key:"refusal-codes" empty:"allowed" doc:"answer a message of MQTT 5 with 0x97 or 0x83 if there is no space or the store fails, instead of holding it until it can be accepted; the publisher must then publish it again"`
	StrictReceiveMaximum       bool   `key:"strict-receive-maximum" empty:"allowed" doc:"disconnect an MQTT 5 client that exceeds the Receive Maximum, even if it could be slowed down"`
	KeepSessionsOfDeletedUsers bool   `key:"keep-sessions-of-deleted-users" empty:"allowed" doc:"keep a session from being replaced by another user with the same client ID, even if the user who created it was deleted"`
	EndDeniedSubscriptions     bool   `key:"end-denied-subscriptions" empty:"allowed" doc:"end a subscription that the access rules no longer allow, instead of suspending it until they do"`
	NoFileReserve              bool   `key:"no-file-reserve" empty:"allowed" doc:"let clients use all file descriptors, whatever limits.file-reserve says"`
	ReadOnlySys                bool   `key:"read-only-sys" empty:"allowed" doc:"refuse the messages with which bridges of mosquitto report their state on $SYS/broker/connection/+/state"`
	TransportKeepAlive         bool   `key:"transport-keep-alive" empty:"allowed" doc:"let TCP and QUIC close the connection of a client that does not answer their probes, after 150 s and 60 s, even if its Keep Alive is longer"`
	AutoIDPrefix               string `key:"auto-id-prefix" empty:"allowed" default:"auto-" doc:"prefix of the client IDs that the broker assigns to clients without one"`
}

// Redis has the settings of the storage redis.
type Redis struct {
	Options RedisOptions `key:"options"`
	Prefix  string       `key:"prefix" empty:"literal" default:"shoal" doc:"prefix of all keys in Redis"`

	QueuesInMemory bool `key:"queues-in-memory" empty:"allowed" doc:"keep backlogs in memory as well, so that they survive if Redis loses its data, even if Redis has an append-only file or a replica; set it on all nodes or on none"`
	Managed        bool `key:"managed" empty:"allowed" doc:"Redis is a managed service that replaces a failed primary by its replica, so backlogs need no copy in memory although it has no append-only file; never set it for a server of your own"`
	Replicas       int  `key:"replicas" empty:"allowed" doc:"maximum number of replicas of a primary that a write waits for; without this key, it waits for all running replicas"`
	Eviction       bool `key:"eviction" empty:"allowed" doc:"accept a Redis whose maxmemory-policy evicts any key, such as allkeys-lru; evicted sessions and messages are lost"`
}

// RedisOptions says how to connect to Redis.
type RedisOptions struct {
	Addr         string `key:"addr" empty:"allowed" flag:"redis" default:"127.0.0.1:6379" doc:"address of the Redis server"`
	Username     string `key:"username" empty:"allowed" doc:"user name for Redis"`
	Password     string `key:"password" empty:"literal" flag:"redis-pass" is:"secret" doc:"password for Redis"`
	PasswordFile string `key:"password-file" empty:"literal" is:"path" doc:"file with the password"`
	DB           int    `key:"db" empty:"allowed" flag:"redis-db" doc:"number of the database in Redis"`
}

// Log has the settings of the log.
type Log struct {
	Enable      bool   `key:"enable" empty:"allowed" flag:"log-enable" default:"true" doc:"write a log"`
	Format      string `key:"format" empty:"allowed" flag:"log-format" is:"word" doc:"text, json or console (default: console, and text in files)" comqtt:"text or 0, json or 1, or console (default: console, and text in files)"`
	Output      int    `key:"output" empty:"allowed" flag:"log-output" names:"output" doc:"console, file or both (default: both if a log file is set, otherwise console)" comqtt:"0 console, 1 file, 2 both (default: 2 if a log file is set, otherwise 0)"`
	Level       string `key:"level" empty:"allowed" flag:"log-level" default:"info" is:"word" doc:"debug, info, warn or error, or the number of a level in log/slog (-4, 0, 4 or 8)"`
	Filename    string `key:"filename" empty:"allowed" flag:"log-file" default:"./logs/shoal.log" is:"dir" doc:"log file"`
	MaxSize     int    `key:"maxsize" empty:"allowed" default:"100" doc:"size in megabytes at which a log file is rotated"`
	MaxAge      int    `key:"max-age" empty:"allowed" key2:"maxage" doc:"how many days rotated files are kept; 0 keeps them indefinitely"`
	MaxBackups  int    `key:"max-backups" empty:"allowed" key2:"maxbackups" doc:"how many rotated files are kept; 0 means all"`
	Compress    bool   `key:"compress" empty:"allowed" doc:"compress rotated files"`
	InfoFile    string `key:"info-file" empty:"allowed" flag:"info-file" is:"dir" doc:"additional file for messages below the level error"`
	ErrorFile   string `key:"error-file" empty:"allowed" flag:"error-file" is:"dir" doc:"additional file for messages of the level error"`
	Env         int    `key:"env" empty:"allowed" flag:"env" comqtt:"0 for development: console; 1 for production: JSON"`
	Connections bool   `key:"connections" empty:"allowed" flag:"log-connections" doc:"log each client that connects or disconnects, at the level info"`
	ZeroLevel   int    `key:"zerolog-level" empty:"allowed" flag:"level" default:"1" comqtt:"older form of -log-level: 0 debug, 1 info, 2 warn, 3 error, 4 to 7 no messages"`
}
