package adminapi

// TenantQuery selects tenants.
type TenantQuery struct {
	Prefix string `json:"prefix,omitempty" doc:"prefix of the name"`
	Paging
}

// TenantRef names a tenant.
type TenantRef struct {
	Name string `json:"name"`
}

// Tenant describes a tenant in the whole cluster.
type Tenant struct {
	Name       string        `json:"name"`
	State      string        `json:"state" enum:"active suspended deleting deleted"`
	Problem    string        `json:"problem,omitempty" doc:"why its deletion has not ended yet, if that is known"`
	Limits     TenantLimits  `json:"limits" doc:"its own; 0 means the default, and -1 no limit"`
	Effective  TenantLimits  `json:"effective" doc:"those that apply, with the defaults; -1 means no limit"`
	Usage      TenantUsage   `json:"usage"`
	Traffic    TenantTraffic `json:"traffic" doc:"since the tenant was created"`
	Unanswered []Unanswered  `json:"unanswered,omitempty" doc:"nodes whose part of the usage is missing; a list names them once"`
}

// TenantLimits are the limits of a tenant.
type TenantLimits struct {
	Connections       int64 `json:"connections"`
	Sessions          int64 `json:"sessions"`
	Subscriptions     int64 `json:"subscriptions"`
	QueuedBytes       int64 `json:"queued_bytes"`
	RetainedMessages  int64 `json:"retained_messages"`
	RetainedBytes     int64 `json:"retained_bytes"`
	DelayedMessages   int64 `json:"delayed_messages"`
	DelayedBytes      int64 `json:"delayed_bytes"`
	MessagesPerSecond int64 `json:"messages_per_second"`
	BytesPerSecond    int64 `json:"bytes_per_second"`
}

// TenantUsage is what a tenant has.
type TenantUsage struct {
	Connections      int64 `json:"connections"`
	Sessions         int64 `json:"sessions"`
	Subscriptions    int64 `json:"subscriptions"`
	QueuedBytes      int64 `json:"queued_bytes"`
	RetainedMessages int64 `json:"retained_messages"`
	RetainedBytes    int64 `json:"retained_bytes"`
	DelayedMessages  int64 `json:"delayed_messages"`
	DelayedBytes     int64 `json:"delayed_bytes"`
}

// TenantTraffic is what has crossed the connections of a tenant.
type TenantTraffic struct {
	MessagesReceived uint64 `json:"messages_received" doc:"from its clients"`
	MessagesSent     uint64 `json:"messages_sent" doc:"to its clients"`
	BytesReceived    uint64 `json:"bytes_received"`
	BytesSent        uint64 `json:"bytes_sent"`
}

// TenantChange sets limits of a tenant. Those that it omits stay as they are.
type TenantChange struct {
	Name              string `json:"name"`
	Connections       *int64 `json:"connections,omitempty"`
	Sessions          *int64 `json:"sessions,omitempty"`
	Subscriptions     *int64 `json:"subscriptions,omitempty"`
	QueuedBytes       *int64 `json:"queued_bytes,omitempty"`
	RetainedMessages  *int64 `json:"retained_messages,omitempty"`
	RetainedBytes     *int64 `json:"retained_bytes,omitempty"`
	DelayedMessages   *int64 `json:"delayed_messages,omitempty"`
	DelayedBytes      *int64 `json:"delayed_bytes,omitempty"`
	MessagesPerSecond *int64 `json:"messages_per_second,omitempty"`
	BytesPerSecond    *int64 `json:"bytes_per_second,omitempty"`
}
