package testservers

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/testports"
)

// Kafka starts a single Apache Kafka server in KRaft mode, from the jars that make kafka installs.
// Its data survives Kill and Start. It allows everything on resources without ACLs.
func Kafka(t testing.TB) *Server {
	t.Helper()
	jars := kafkaJars(t)
	s := newServer(t, "java")
	controller := testports.Reserve(t, 1)[0]
	dir := t.TempDir()
	properties := writeFile(t, "server.properties", strings.Join([]string{
		"process.roles=broker,controller", "node.id=1",
		fmt.Sprintf("controller.quorum.voters=1@127.0.0.1:%d", controller),
		fmt.Sprintf("listeners=PLAINTEXT://127.0.0.1:%d,CONTROLLER://127.0.0.1:%d", s.port,
			controller),
		fmt.Sprintf("advertised.listeners=PLAINTEXT://127.0.0.1:%d", s.port),
		"controller.listener.names=CONTROLLER", "log.dirs=" + filepath.Join(dir, "data"),
		"num.partitions=3", "auto.create.topics.enable=true",
		"offsets.topic.replication.factor=1", "offsets.topic.num.partitions=1",
		"transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1",
		"group.initial.rebalance.delay.ms=0",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found=true",
		"", // so that the last line ends with a line feed
	}, "\n"))
	class := jars + string(os.PathSeparator) + "*"
	java := func(args ...string) []string {
		// A server that runs for seconds is not worth the work of Java's second compiler.
		return append([]string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", class}, args...)
	}
	run(t, nil, s.path, java("kafka.tools.StorageTool", "format", "--cluster-id",
		"Tm90IGEgcmVhbCBvbmUhIQ", "--config", properties)...)
	s.args = java("-Xmx384m", "kafka.Kafka", properties)
	s.begin()
	return s
}

// kafkaJars returns the directory with Kafka's jars, or skips the test.
func kafkaJars(t testing.TB) string {
	t.Helper()
	jars := filepath.Join(ToolsDir(), "kafka")
	if found, err := filepath.Glob(filepath.Join(jars, "kafka_*.jar")); err == nil &&
		len(found) > 0 {
		return jars
	}
	const how = "Kafka's jars are not installed; make kafka installs them"
	if os.Getenv("SHOAL_REQUIRE_SERVERS") == "1" {
		t.Fatal(how, ", and SHOAL_REQUIRE_SERVERS=1")
	}
	t.Skip(how)
	return ""
}
