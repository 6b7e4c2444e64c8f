// Runs the OpenTelemetry Collector's Splunk HEC receiver on loopback with mutual TLS, and prints each log record that it
// accepts as a line of JSON.
//
//	splunk-hec ADDRESS CERTIFICATE KEY CLIENT_CA
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"sync"

	"github.com/open-telemetry/opentelemetry-collector-contrib/receiver/splunkhecreceiver"
	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/plog"
	"go.opentelemetry.io/collector/receiver/receivertest"
)

func main() {
	if len(os.Args) != 5 {
		log.Fatal("usage: splunk-hec ADDRESS CERTIFICATE KEY CLIENT_CA")
	}
	factory := splunkhecreceiver.NewFactory()
	config := factory.CreateDefaultConfig()
	check(confmap.NewFromStringMap(map[string]any{
		"endpoint":                 os.Args[1],
		"tls":                      map[string]any{"cert_file": os.Args[2], "key_file": os.Args[3], "client_ca_file": os.Args[4]},
		"access_token_passthrough": true,
	}).Unmarshal(config))
	printer, err := consumer.NewLogs(printRecords)
	check(err)
	receiver, err := factory.CreateLogs(context.Background(), receivertest.NewNopSettings(factory.Type()), config, printer)
	check(err)
	check(receiver.Start(context.Background(), componenttest.NewNopHost()))
	select {}
}

var output sync.Mutex

func printRecords(_ context.Context, logs plog.Logs) error {
	output.Lock()
	defer output.Unlock()
	encoder := json.NewEncoder(os.Stdout)
	for _, resource := range logs.ResourceLogs().All() {
		for _, scope := range resource.ScopeLogs().All() {
			for _, record := range scope.LogRecords().All() {
				err := encoder.Encode(map[string]any{
					"time_ns":  uint64(record.Timestamp()),
					"resource": resource.Resource().Attributes().AsRaw(),
					"body":     record.Body().AsRaw(),
				})
				if err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
