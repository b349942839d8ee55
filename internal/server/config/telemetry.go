package config

// OpenTelemetry says where the spans of messages go.
type OpenTelemetry struct {
	Address     string `key:"address" empty:"allowed" is:"url" doc:"URL of an OTLP collector, such as http://collector:4318, for the spans of messages that have the User Property traceparent (default: none)"`
	Protocol    string `key:"protocol" empty:"allowed" default:"http" is:"word" doc:"transport of OTLP: http (usually port 4318) or grpc (4317)"`
	ServiceName string `key:"service-name" empty:"allowed" default:"shoal" doc:"service.name of the spans"`
	RequestHeaders
	ClientTLS
}

func (o *OpenTelemetry) validate(v *validator) {
	v.needs("address", o.Address != "", "the URL of a collector", "protocol", "service-name",
		"headers", "headers-file", "tls-ca", "tls-cert")
	v.httpURL("address", o.Address, o.tlsKey(v))
	v.word("protocol", o.Protocol, "http", "grpc")
	o.RequestHeaders.validate(v)
	o.ClientTLS.validate(v)
}
