package adminapi

// Consumer is a bridge, the message rules, or a subscription of the application that has a name.
type Consumer struct {
	Name        string   `json:"name"`
	Unused      bool     `json:"unused" doc:"no node has it, but it goes on collecting messages"`
	Queued      int      `json:"queued" doc:"messages that it has not acknowledged"`
	QueuedBytes int      `json:"queued_bytes"`
	DeadLetters int      `json:"dead_letters"`
	ClientIDs   []string `json:"client_ids" doc:"of its sessions, which can be read like those of clients"`
}

// ConsumerRef names a consumer.
type ConsumerRef struct {
	Name string `json:"name" doc:"that of a bridge, shoal.rules for the message rules, or subscription/NAME"`
}
