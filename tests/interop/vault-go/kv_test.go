// OpenBao's own, unmodified client for Go against a running Conclave cluster. Started by tests/product/apis/vault, which gives the
// node by the variables that `conclave dev env` prints.
package interop

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/openbao/openbao/api/v2"
)

func client(t *testing.T) *api.Client {
	t.Helper()
	if os.Getenv("VAULT_ADDR") == "" {
		t.Fatal("VAULT_ADDR is not set: this test is started by tests/product/apis/vault")
	}
	// It reads VAULT_ADDR, VAULT_CACERT and VAULT_TOKEN by itself.
	client, err := api.NewClient(api.DefaultConfig())
	check(t, err)
	return client
}

// prefix keeps the names of one run apart from those of others in the same cluster.
func prefix() string { return os.Getenv("CONCLAVE_INTEROP_PREFIX") }

func TestWhatTheCommandAsksFirst(t *testing.T) {
	c := client(t)
	// As `vault kv` does it: which mount, and in which version.
	for _, path := range []string{"secret", "secret/app/api"} {
		mount, err := c.Logical().Read("sys/internal/ui/mounts/" + path)
		check(t, err)
		equal(t, "the mount", mount.Data["path"], any("secret/"))
		equal(t, "its version", mount.Data["options"], any(map[string]any{"version": "2"}))
	}
	_, err := c.Logical().Read("sys/internal/ui/mounts/elsewhere/app")
	mustSay(t, err, http.StatusForbidden, "preflight capability check returned 403")

	health, err := c.Sys().Health()
	check(t, err)
	// On a busy machine the nodes may be choosing a leader just then.
	for deadline := time.Now().Add(30 * time.Second); health.Standby && time.Now().Before(deadline); {
		time.Sleep(20 * time.Millisecond)
		health, err = c.Sys().Health()
		check(t, err)
	}
	equal(t, "health", []bool{health.Initialized, health.Sealed, health.Standby}, []bool{true, false, false})
	seal, err := c.Sys().SealStatus()
	check(t, err)
	equal(t, "the seal", []bool{seal.Initialized, seal.Sealed}, []bool{true, false})
	if strings.Count(seal.Version, ".") != 2 || seal.Version != health.Version {
		t.Errorf("versions %q and %q", seal.Version, health.Version)
	}
	_, err = c.Sys().Leader()
	check(t, err)

	self, err := c.Auth().Token().LookupSelf()
	check(t, err)
	id, err := self.TokenID()
	check(t, err)
	equal(t, "the token", id, c.Token())
	policies, err := self.TokenPolicies()
	check(t, err)
	equal(t, "its policies", policies, []string{"root"})
}

func TestVersions(t *testing.T) {
	ctx, kv, name := t.Context(), client(t).KVv2("secret"), prefix()+"versions"
	_, err := kv.Get(ctx, name)
	mustBe(t, err, api.ErrSecretNotFound)

	first := map[string]any{"user": "a", "password": "b", "big": json.Number("123456789012345678901234567890")}
	put, err := kv.Put(ctx, name, first, api.WithCheckAndSet(0))
	check(t, err)
	equal(t, "the first version", put.VersionMetadata.Version, 1)
	got, err := kv.Get(ctx, name)
	check(t, err)
	equal(t, "what was put", got.Data, first)
	if time.Since(got.VersionMetadata.CreatedTime).Abs() > time.Hour {
		t.Errorf("created at %v", got.VersionMetadata.CreatedTime)
	}

	_, err = kv.Put(ctx, name, first, api.WithCheckAndSet(0))
	mustSay(t, err, http.StatusBadRequest, "check-and-set parameter did not match the current version")
	_, err = kv.Put(ctx, name, map[string]any{"user": "c"}, api.WithCheckAndSet(1))
	check(t, err)

	for _, method := range []string{api.KVMergeMethodPatch, api.KVMergeMethodReadWrite} {
		_, err = kv.Patch(ctx, name, map[string]any{method: "d"}, api.WithMergeMethod(method))
		check(t, err)
	}
	got, err = kv.Get(ctx, name)
	check(t, err)
	equal(t, "the merged secret", got.Data, map[string]any{"user": "c", "patch": "d", "rw": "d"})
	got, err = kv.GetVersion(ctx, name, 1)
	check(t, err)
	equal(t, "the first version's data", got.Data, first)

	// A deleted version is answered with what is still known of it.
	check(t, kv.Delete(ctx, name))
	got, err = kv.Get(ctx, name)
	check(t, err)
	if got.Data != nil || got.VersionMetadata.Version != 4 || got.VersionMetadata.DeletionTime.IsZero() {
		t.Errorf("a deleted version is %+v", got.VersionMetadata)
	}
	_, err = kv.Patch(ctx, name, map[string]any{"x": "y"})
	if err == nil {
		t.Error("a deleted version was patched")
	}
	check(t, kv.Undelete(ctx, name, []int{4}))
	got, err = kv.Get(ctx, name)
	check(t, err)
	equal(t, "the undeleted secret", got.Data["user"], any("c"))

	check(t, kv.DeleteVersions(ctx, name, []int{1, 99}))
	check(t, kv.Destroy(ctx, name, []int{2}))
	versions, err := kv.GetVersionsAsList(ctx, name)
	check(t, err)
	var states []string
	for _, version := range versions {
		switch {
		case version.Destroyed:
			states = append(states, "destroyed")
		case !version.DeletionTime.IsZero():
			states = append(states, "deleted")
		default:
			states = append(states, "there")
		}
	}
	equal(t, "the versions", states, []string{"deleted", "destroyed", "there", "there"})

	back, err := kv.Rollback(ctx, name, 3)
	check(t, err)
	equal(t, "the version after a rollback", back.VersionMetadata.Version, 5)
	got, err = kv.Get(ctx, name)
	check(t, err)
	equal(t, "what was rolled back to", got.Data, map[string]any{"user": "c", "patch": "d"})

	check(t, kv.DeleteMetadata(ctx, name))
	_, err = kv.Get(ctx, name)
	mustBe(t, err, api.ErrSecretNotFound)
}

func TestMetadata(t *testing.T) {
	ctx, kv, name := t.Context(), client(t).KVv2("secret"), prefix()+"metadata"
	_, err := kv.GetMetadata(ctx, name)
	mustBe(t, err, api.ErrSecretNotFound)
	check(t, kv.PutMetadata(ctx, name, api.KVMetadataPutInput{
		CASRequired:        true,
		CustomMetadata:     map[string]any{"owner": "a", "team": "b"},
		DeleteVersionAfter: time.Hour,
		MaxVersions:        2,
	}))
	_, err = kv.Put(ctx, name, map[string]any{"a": "1"})
	mustSay(t, err, http.StatusBadRequest, "check-and-set parameter required for this call")
	for version := range 3 {
		_, err = kv.Put(ctx, name, map[string]any{"a": "1"}, api.WithCheckAndSet(version))
		check(t, err)
	}
	metadata, err := kv.GetMetadata(ctx, name)
	check(t, err)
	equal(t, "custom metadata", metadata.CustomMetadata, map[string]any{"owner": "a", "team": "b"})
	equal(t, "the rules", []any{metadata.CASRequired, metadata.DeleteVersionAfter, metadata.MaxVersions},
		[]any{true, time.Hour, 2})
	equal(t, "the versions", []int{metadata.OldestVersion, metadata.CurrentVersion, len(metadata.Versions)}, []int{2, 3, 2})
	got, err := kv.Get(ctx, name)
	check(t, err)
	if until := time.Until(got.VersionMetadata.DeletionTime); until < 50*time.Minute || until > 70*time.Minute {
		t.Errorf("the version is deleted in %v", until)
	}

	required, pairs := false, map[string]any{"owner": nil, "since": "today"}
	check(t, kv.PatchMetadata(ctx, name, api.KVMetadataPatchInput{CASRequired: &required, CustomMetadata: pairs}))
	metadata, err = kv.GetMetadata(ctx, name)
	check(t, err)
	equal(t, "patched metadata", metadata.CustomMetadata, map[string]any{"team": "b", "since": "today"})
	equal(t, "a rule that was not named", metadata.MaxVersions, 2)
	_, err = kv.Put(ctx, name, map[string]any{"a": "2"})
	check(t, err)
}

func TestListing(t *testing.T) {
	ctx, c := t.Context(), client(t)
	kv, folder := c.KVv2("secret"), prefix()+"listing"
	for _, name := range []string{"a", "b/one", "b/two", "c"} {
		_, err := kv.Put(ctx, folder+"/"+name, map[string]any{"x": "y"})
		check(t, err)
	}
	list, err := c.Logical().List("secret/metadata/" + folder)
	check(t, err)
	equal(t, "the list", list.Data["keys"], any([]any{"a", "b/", "c"}))
	// A leaf has nothing below it.
	leaf, err := c.Logical().List("secret/metadata/" + folder + "/a")
	check(t, err)
	if leaf != nil {
		t.Errorf("a leaf has %v below it", leaf.Data)
	}
}

func TestSubkeys(t *testing.T) {
	ctx, c, name := t.Context(), client(t), prefix()+"subkeys"
	_, err := c.KVv2("secret").Put(ctx, name, map[string]any{"a": map[string]any{"b": "hidden"}, "c": []any{1}})
	check(t, err)
	for depth, expected := range map[string]any{
		"0": map[string]any{"a": map[string]any{"b": nil}, "c": nil},
		"1": map[string]any{"a": nil, "c": nil},
	} {
		keys, err := c.Logical().ReadWithData("secret/subkeys/"+name, map[string][]string{"depth": {depth}})
		check(t, err)
		equal(t, "the keys at depth "+depth, keys.Data["subkeys"], expected)
	}
}

func TestMountConfig(t *testing.T) {
	ctx, c, name := t.Context(), client(t), prefix()+"config"
	kv := c.KVv2("secret")
	write := func(config map[string]any) {
		t.Helper()
		_, err := c.Logical().Write("secret/config", config)
		check(t, err)
	}
	write(map[string]any{"max_versions": 3, "cas_required": true, "delete_version_after": "2h"})
	defer write(map[string]any{"max_versions": 0, "cas_required": false, "delete_version_after": "0s"})
	config, err := c.Logical().Read("secret/config")
	check(t, err)
	equal(t, "the configuration", config.Data, map[string]any{
		"max_versions": json.Number("3"), "cas_required": true, "delete_version_after": "2h0m0s",
		"metadata_cas_required": false,
	})
	_, err = kv.Put(ctx, name, map[string]any{"a": "1"})
	mustSay(t, err, http.StatusBadRequest, "check-and-set parameter required for this call")
	for version := range 5 {
		_, err = kv.Put(ctx, name, map[string]any{"a": "1"}, api.WithCheckAndSet(version))
		check(t, err)
	}
	versions, err := kv.GetVersionsAsList(ctx, name)
	check(t, err)
	equal(t, "how many versions are kept", len(versions), 3)
}

func TestWithoutTheTokenNothingIsTold(t *testing.T) {
	ctx, c := t.Context(), client(t)
	for _, token := range []string{"", "s.wrong", c.Token() + "x"} {
		c.SetToken(token)
		_, err := c.KVv2("secret").Get(ctx, prefix()+"versions")
		mustSay(t, err, http.StatusForbidden, "permission denied")
		_, err = c.Auth().Token().LookupSelf()
		mustSay(t, err, http.StatusForbidden, "permission denied")
	}
}

// TestGoesOn reads what was written before a node was killed, and writes again.
func TestGoesOn(t *testing.T) {
	if os.Getenv("CONCLAVE_INTEROP_KEPT") == "" {
		t.Skip("no node was killed")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	kv, name := client(t).KVv2("secret"), os.Getenv("CONCLAVE_INTEROP_KEPT")
	got, err := kv.Get(ctx, name)
	check(t, err)
	equal(t, "what was written before", got.Data, map[string]any{"value": "kept"})
	put, err := kv.Put(ctx, name, map[string]any{"value": "kept"}, api.WithCheckAndSet(got.VersionMetadata.Version))
	check(t, err)
	equal(t, "the next version", put.VersionMetadata.Version, got.VersionMetadata.Version+1)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T any](t *testing.T, what string, found, expected T) {
	t.Helper()
	if !reflect.DeepEqual(found, expected) {
		t.Fatalf("%s: %#v instead of %#v", what, found, expected)
	}
}

func mustBe(t *testing.T, err, expected error) {
	t.Helper()
	if !errors.Is(err, expected) {
		t.Fatalf("%v instead of %v", err, expected)
	}
}

func mustSay(t *testing.T, err error, status int, words string) {
	t.Helper()
	var response *api.ResponseError
	if !errors.As(err, &response) {
		t.Fatalf("%v is no answer of a server", err)
	}
	says := func(message string) bool { return strings.Contains(message, words) }
	if response.StatusCode != status || !slices.ContainsFunc(response.Errors, says) {
		t.Fatalf("%v instead of %d %q", err, status, words)
	}
}
