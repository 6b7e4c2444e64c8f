// setec's own server, unmodified, for `conclave import setec`. Started by tests/product/commands/import_setec.rs, which fills it over its
// API. What would be a tailnet's WhoIs knows one caller, whose rights are an argument.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"

	"github.com/tailscale/setec/audit"
	"github.com/tailscale/setec/db"
	"github.com/tailscale/setec/server"
	"github.com/tink-crypto/tink-go/v2/aead"
	"github.com/tink-crypto/tink-go/v2/keyset"
	"tailscale.com/client/tailscale/apitype"
	"tailscale.com/tailcfg"
)

func main() {
	certificate := flag.String("certificate", "", "PEM file of the server's certificate")
	key := flag.String("key", "", "PEM file of its key")
	rights := flag.String("rights", "", "the caller's capability, as a tailnet policy has it; without it the caller is unknown")
	flag.Parse()
	log.SetFlags(0)

	folder, err := os.MkdirTemp("", "setec-")
	check(err)
	defer os.RemoveAll(folder)
	keys, err := keyset.NewHandle(aead.AES256GCMKeyTemplate())
	check(err)
	cipher, err := aead.New(keys)
	check(err)
	records := audit.New(io.Discard)
	secrets, err := db.Open(filepath.Join(folder, "database"), cipher, records)
	check(err)

	whoIs := func(context.Context, string) (*apitype.WhoIsResponse, error) {
		if *rights == "" {
			return nil, errors.New("no such peer")
		}
		return &apitype.WhoIsResponse{
			Node:        &tailcfg.Node{Name: "caller.example.ts.net"},
			UserProfile: &tailcfg.UserProfile{ID: 1, LoginName: "caller@example.com"},
			CapMap:      tailcfg.PeerCapMap{server.ACLCap: {tailcfg.RawMessage(*rights)}},
		}, nil
	}
	mux := http.NewServeMux()
	_, err = server.New(context.Background(), server.Config{DB: secrets, AuditLog: records, WhoIs: whoIs, Mux: mux})
	check(err)

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	fmt.Println(listener.Addr())
	// It ends with the test, however that ends.
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		_ = listener.Close()
	}()
	if err := http.ServeTLS(listener, mux, *certificate, *key); !errors.Is(err, net.ErrClosed) {
		check(err)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
