package program

import (
	"context"
	"log/slog"
	"net/url"
	"strings"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"google.golang.org/grpc/credentials"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/hook/oteltrace"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/server/config"
)

// flushTime is how long the program waits for the collector when it ends.
const flushTime = 5 * time.Second

// startTraces returns the hook that sends spans to the collector, and a function that sends the
// last ones. The exporter connects when there are spans, and drops those that it cannot send.
func startTraces(ctx context.Context, l *config.Loaded, log *slog.Logger,
) (hook *oteltrace.Hook, stop func(), err error) {
	o := &l.OpenTelemetry
	client, err := collectorClient(o)
	if err != nil {
		return nil, nil, err
	}
	exporter, err := otlptrace.New(ctx, client)
	if err != nil {
		return nil, nil, err
	}
	failed := func(err error) {
		// The error may contain the address.
		log.Warn("spans were not sent to the collector", "error",
			strings.ReplaceAll(err.Error(), o.Address, redact.URL(o.Address)))
	}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(failed))
	attrs := []attribute.KeyValue{
		attribute.String("service.name", o.ServiceName),
		attribute.String("service.version", shoal.Version()),
	}
	if name := l.Cluster.NodeName; name != "" {
		attrs = append(attrs, attribute.String("service.instance.id", name))
	}
	provider := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter),
		sdktrace.WithResource(resource.NewSchemaless(attrs...)))
	log.Info("traces", "collector", redact.URL(o.Address))
	return oteltrace.New(provider), func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTime)
		defer cancel()
		if err := provider.Shutdown(ctx); err != nil {
			failed(err)
		}
	}, nil
}

func collectorClient(o *config.OpenTelemetry) (otlptrace.Client, error) {
	u, err := url.Parse(o.Address)
	if err != nil {
		return nil, err
	}
	conf, err := clientTLS(o.ClientTLS, false)
	if err != nil {
		return nil, err
	}
	headers := headerMap(&o.RequestHeaders)
	if o.Protocol == "grpc" {
		opts := []otlptracegrpc.Option{
			otlptracegrpc.WithEndpointURL(u.String()), otlptracegrpc.WithHeaders(headers),
		}
		if conf != nil {
			opts = append(opts, otlptracegrpc.WithTLSCredentials(credentials.NewTLS(conf)))
		}
		return otlptracegrpc.NewClient(opts...), nil
	}
	if !strings.HasSuffix(u.Path, "/v1/traces") { // as with OTEL_EXPORTER_OTLP_ENDPOINT
		u.Path = strings.TrimSuffix(u.Path, "/") + "/v1/traces"
	}
	opts := []otlptracehttp.Option{
		otlptracehttp.WithEndpointURL(u.String()), otlptracehttp.WithHeaders(headers),
	}
	if conf != nil {
		opts = append(opts, otlptracehttp.WithTLSClientConfig(conf))
	}
	return otlptracehttp.NewClient(opts...), nil
}
