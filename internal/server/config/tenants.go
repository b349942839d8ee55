package config

// Tenants has the settings of package tenants.
type Tenants struct {
	Defaults TenantLimits `key:"defaults"`
}

// TenantLimits are the limits of each tenant that has none of its own, in the whole cluster.
type TenantLimits struct {
	Connections       int `key:"connections" empty:"refused" doc:"maximum number of connections of a tenant; 0 means no limit"`
	Sessions          int `key:"sessions" empty:"refused" doc:"maximum number of its sessions, including those of disconnected clients; 0 means no limit"`
	Subscriptions     int `key:"subscriptions" empty:"refused" doc:"maximum number of its subscriptions; 0 means no limit"`
	QueuedBytes       int `key:"queued-bytes" empty:"refused" is:"bytes" doc:"maximum size of its queues in bytes; 0 means no limit"`
	RetainedMessages  int `key:"retained-messages" empty:"refused" doc:"maximum number of its retained messages; 0 means no limit"`
	RetainedBytes     int `key:"retained-bytes" empty:"refused" is:"bytes" doc:"maximum size of its retained messages in bytes; 0 means no limit"`
	DelayedMessages   int `key:"delayed-messages" empty:"refused" doc:"maximum number of its delayed messages; 0 means no limit"`
	DelayedBytes      int `key:"delayed-bytes" empty:"refused" is:"bytes" doc:"maximum size of its delayed messages in bytes; 0 means no limit"`
	MessagesPerSecond int `key:"messages-per-second" empty:"refused" doc:"messages per second above which its publishers are slowed down; 0 means no limit"`
	BytesPerSecond    int `key:"bytes-per-second" empty:"refused" is:"bytes" doc:"bytes per second above which its publishers are slowed down; 0 means no limit"`
}
