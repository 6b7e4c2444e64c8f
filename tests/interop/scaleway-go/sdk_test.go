// Scaleway's own, unmodified SDK for Go against a running Conclave cluster. Started by tests/product/apis/scaleway, which gives the
// node by the variables that `conclave dev env` prints.
package interop

import (
	"bytes"
	"errors"
	"flag"
	"hash/crc32"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	secret "github.com/scaleway/scaleway-sdk-go/api/secret/v1beta1"
	"github.com/scaleway/scaleway-sdk-go/scw"
)

const (
	patience = 30 * time.Second
	// Of nobody.
	strangersKey = "11111111-1111-4111-8111-111111111111"
)

// client makes one as users do, and sees to it that only nodes of this machine are asked.
func client(t *testing.T, more ...scw.ClientOption) *secret.API {
	t.Helper()
	if !strings.HasPrefix(os.Getenv("SCW_API_URL"), "https://127.0.0.1:") {
		t.Fatal("SCW_API_URL is no node of this machine: this test is started by tests/product/apis/scaleway")
	}
	made, err := scw.NewClient(append([]scw.ClientOption{scw.WithEnv()}, more...)...)
	check(t, err)
	return secret.NewAPI(made)
}

// folder keeps the secrets of one run apart from those of others in the same cluster.
func folder() string { return "/" + strings.Trim(os.Getenv("CONCLAVE_INTEROP_PREFIX"), "/") }

func project() string { return os.Getenv("SCW_DEFAULT_PROJECT_ID") }

// What another API wrote, before a node was killed.
func kept(api *secret.API, revision string) (*secret.AccessSecretVersionResponse, error) {
	return api.AccessSecretVersionByPath(&secret.AccessSecretVersionByPathRequest{
		SecretPath: "/", SecretName: "kept", Revision: revision,
	})
}

// TestMain runs one test alone where there are too few nodes, or too many requests, for the others.
func TestMain(m *testing.M) {
	flag.Parse()
	chosen := map[string]string{"alone": "TestAlone", "crowded": "TestCrowded"}[os.Getenv("CONCLAVE_INTEROP_STAGE")]
	name, value := "test.run", chosen
	if chosen == "" {
		name, value = "test.skip", "TestAlone|TestCrowded"
	}
	if err := flag.Set(name, value); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

func TestAlone(t *testing.T) {
	_, err := kept(client(t), "latest")
	transient := fails[*scw.TransientStateError](t, err)
	equal(t, "that it says what", transient.Resource != "" && transient.CurrentState != "", true)
}

func TestCrowded(t *testing.T) {
	api := client(t)
	answers := make(chan error)
	for range 50 {
		go func() {
			_, err := api.ListTags(&secret.ListTagsRequest{})
			answers <- err
		}()
	}
	refused := 0
	for range 50 {
		if err := <-answers; err != nil {
			refused++
			// The SDK has no type for it.
			said := fails[*scw.ResponseError](t, err)
			equal(t, "the refusal", []any{said.StatusCode, said.Type}, []any{429, "too_many_requests"})
		}
	}
	equal(t, "that some were refused", refused > 0, true)
}

func TestKept(t *testing.T) {
	got, err := kept(client(t), "latest_enabled")
	check(t, err)
	equal(t, "what was kept", string(got.Data), "kept")
}

func TestSecrets(t *testing.T) {
	api := client(t)
	path := folder() + "/go"
	made, err := api.CreateSecret(&secret.CreateSecretRequest{
		Name: "first", Path: &path, Tags: []string{"a", "b"}, Description: scw.StringPtr("größe"),
		Type: secret.SecretTypeKeyValue,
	})
	check(t, err)
	got, err := api.GetSecret(&secret.GetSecretRequest{SecretID: made.ID})
	check(t, err)
	equal(t, "the secret", got, made)
	equal(t, "its place", []string{got.ProjectID, got.Region.String(), got.Path, got.Name},
		[]string{project(), os.Getenv("SCW_DEFAULT_REGION"), path, "first"})
	equal(t, "its type and status", []string{got.Type.String(), got.Status.String()}, []string{"key_value", "ready"})
	// The SDK makes this name of what GET /metadata answers.
	equal(t, "its resource name", strings.HasSuffix(got.Srn, "/secrets/"+made.ID), true)

	// The SDK has no type for a 409.
	_, err = api.CreateSecret(&secret.CreateSecretRequest{Name: "first", Path: &path})
	taken := fails[*scw.ResponseError](t, err)
	equal(t, "the refusal", []any{taken.StatusCode, taken.Type, taken.Resource}, []any{409, "already_exists", "secret"})

	deeper := path + "/deeper/"
	changed, err := api.UpdateSecret(&secret.UpdateSecretRequest{
		SecretID: made.ID, Name: scw.StringPtr("renamed"), Path: &deeper, Tags: &[]string{}, Description: scw.StringPtr(""),
	})
	check(t, err)
	equal(t, "its new place", []string{changed.Path, changed.Name, *changed.Description}, []string{path + "/deeper", "renamed", ""})
	equal(t, "its tags", len(changed.Tags), 0)

	protect := secret.ProtectSecretRequest{SecretID: made.ID}
	changed, err = api.ProtectSecret(&protect)
	check(t, err)
	equal(t, "its protection", changed.Protected, true)
	remove := secret.DeleteSecretRequest{SecretID: made.ID}
	refused := fails[*scw.PreconditionFailedError](t, api.DeleteSecret(&remove))
	equal(t, "the refusal", []string{refused.Precondition, refused.HelpMessage},
		[]string{"protected_resource", "cannot delete a protected secret"})
	_, err = api.UnprotectSecret(&secret.UnprotectSecretRequest{SecretID: made.ID})
	check(t, err)
	check(t, api.AddSecretOwner(&secret.AddSecretOwnerRequest{SecretID: made.ID, Product: secret.ProductS2sVpn}))

	put(t, api, made.ID, `{"a": "b"}`)
	check(t, api.DeleteSecret(&remove))
	got, err = api.GetSecret(&secret.GetSecretRequest{SecretID: made.ID})
	check(t, err)
	equal(t, "that it goes", got.DeletionRequestedAt != nil, true)
	_, err = api.CreateSecretVersion(&secret.CreateSecretVersionRequest{SecretID: made.ID, Data: []byte("{}")})
	fails[*scw.PreconditionFailedError](t, err)
	got, err = api.RestoreSecret(&secret.RestoreSecretRequest{SecretID: made.ID})
	check(t, err)
	equal(t, "that it goes", got.DeletionRequestedAt != nil, false)
	equal(t, "its value", access(t, api, made.ID, "latest"), `{"a": "b"}`)
}

func TestVersions(t *testing.T) {
	api := client(t)
	path := folder() + "/go"
	made, err := api.CreateSecret(&secret.CreateSecretRequest{Name: "versions", Path: &path})
	check(t, err)
	id := made.ID
	latest := secret.GetSecretVersionRequest{SecretID: id, Revision: "latest"}
	_, err = api.GetSecretVersion(&latest)
	fails[*scw.ResourceNotFoundError](t, err)

	first := put(t, api, id, "one")
	equal(t, "the first", []any{first.Revision, first.Latest, first.Status.String()}, []any{uint32(1), true, "enabled"})
	sum, yes := crc32.ChecksumIEEE([]byte{0, 255}), true
	_, err = api.CreateSecretVersion(&secret.CreateSecretVersionRequest{
		SecretID: id, Data: []byte{0, 255}, DataCrc32: &sum, DisablePrevious: &yes, Description: scw.StringPtr("bytes"),
	})
	check(t, err)
	got, err := api.AccessSecretVersion(&secret.AccessSecretVersionRequest{SecretID: id, Revision: "2"})
	check(t, err)
	equal(t, "the second", []any{got.Data, *got.DataCrc32, got.Revision}, []any{[]byte{0, 255}, sum, uint32(2)})
	_, err = api.AccessSecretVersion(&secret.AccessSecretVersionRequest{SecretID: id, Revision: "1"})
	fails[*scw.PreconditionFailedError](t, err)

	// Disabling the newest version rolls back.
	enabled, err := api.EnableSecretVersion(&secret.EnableSecretVersionRequest{SecretID: id, Revision: "1"})
	check(t, err)
	equal(t, "its status", enabled.Status, secret.SecretVersionStatusEnabled)
	_, err = api.DisableSecretVersion(&secret.DisableSecretVersionRequest{SecretID: id, Revision: "latest"})
	check(t, err)
	equal(t, "what is read", access(t, api, id, "latest_enabled"), "one")

	ends := time.Now().Add(72 * time.Hour).UTC()
	changed, err := api.UpdateSecretVersion(&secret.UpdateSecretVersionRequest{
		SecretID: id, Revision: "1", Description: scw.StringPtr("of old"),
		EphemeralProperties: &secret.EphemeralProperties{ExpiresAt: &ends, Action: secret.EphemeralPolicyActionDelete},
	})
	check(t, err)
	equal(t, "its description", *changed.Description, "of old")
	equal(t, "its end", changed.EphemeralProperties.ExpiresAt.Equal(ends), true)

	check(t, api.DeleteSecretVersion(&secret.DeleteSecretVersionRequest{SecretID: id, Revision: "2"}))
	one := uint32(1)
	listed, err := api.ListSecretVersions(&secret.ListSecretVersionsRequest{SecretID: id, PageSize: &one}, scw.WithAllPages())
	check(t, err)
	equal(t, "all versions", len(listed.Versions), 2)
	equal(t, "the newest", []any{listed.Versions[0].Revision, listed.Versions[0].Status.String()},
		[]any{uint32(2), "scheduled_for_deletion"})
	_, err = api.RestoreSecretVersion(&secret.RestoreSecretVersionRequest{SecretID: id, Revision: "2"})
	check(t, err)
}

func TestLists(t *testing.T) {
	api := client(t)
	path := folder() + "/go-lists"
	for _, name := range []string{"c", "a", "b"} {
		_, err := api.CreateSecret(&secret.CreateSecretRequest{Name: name, Path: &path, Tags: []string{"go", name}})
		check(t, err)
	}
	id, two := project(), uint32(2)
	listed, err := api.ListSecrets(&secret.ListSecretsRequest{ProjectID: &id, Path: &path, PageSize: &two}, scw.WithAllPages())
	check(t, err)
	equal(t, "all pages", names(listed), []string{"a", "b", "c"})
	listed, err = api.ListSecrets(&secret.ListSecretsRequest{
		OrganizationID: &id, Path: &path, Tags: []string{"go", "b"}, OrderBy: secret.ListSecretsRequestOrderByUpdatedAtDesc,
	})
	check(t, err)
	equal(t, "those with both tags", names(listed), []string{"b"})
	everywhere, err := api.ListSecrets(&secret.ListSecretsRequest{ProjectID: &id, Path: &path},
		scw.WithRegions(scw.RegionFrPar, scw.RegionNlAms, scw.RegionPlWaw), scw.WithAllPages())
	check(t, err)
	equal(t, "those of all regions", names(everywhere), []string{"a", "b", "c"})

	level, err := api.BrowseSecrets(&secret.BrowseSecretsRequest{ProjectID: &id, Prefix: folder()}, scw.WithAllPages())
	check(t, err)
	found := false
	for _, item := range level.Items {
		found = found || item.Folder != nil && strings.Trim(item.Name, "/") == "go-lists"
	}
	equal(t, "that the folder is there", found, true)
	level, err = api.BrowseSecrets(&secret.BrowseSecretsRequest{ProjectID: &id, Prefix: path, Type: secret.SecretTypeOpaque})
	check(t, err)
	equal(t, "the secrets of one level", level.TotalCount, uint64(3))
	tags, err := api.ListTags(&secret.ListTagsRequest{PageSize: &two}, scw.WithAllPages())
	check(t, err)
	equal(t, "that there are tags", len(tags.Tags) >= 4, true)
	types, err := api.ListSecretTypes(&secret.ListSecretTypesRequest{}, scw.WithAllPages())
	check(t, err)
	equal(t, "that there are types", len(types.Types) >= 1, true)
}

func TestEnds(t *testing.T) {
	api := client(t)
	path, yes := folder()+"/go", true
	made, err := api.CreateSecret(&secret.CreateSecretRequest{Name: "ends", Path: &path, EphemeralPolicy: &secret.EphemeralPolicy{
		TimeToLive: scw.NewDurationFromTimeDuration(30 * time.Minute), ExpiresOnceAccessed: &yes,
		Action: secret.EphemeralPolicyActionDisable,
	}})
	check(t, err)
	equal(t, "the policy", made.EphemeralPolicy.TimeToLive.Seconds, int64(1800))
	put(t, api, made.ID, "once")
	equal(t, "the only access", access(t, api, made.ID, "latest"), "once")
	_, err = api.AccessSecretVersion(&secret.AccessSecretVersionRequest{SecretID: made.ID, Revision: "latest"})
	fails[*scw.PreconditionFailedError](t, err)

	_, err = api.UpdateSecret(&secret.UpdateSecretRequest{SecretID: made.ID, EphemeralPolicy: &secret.EphemeralPolicy{
		TimeToLive: scw.NewDurationFromTimeDuration(time.Second), Action: secret.EphemeralPolicyActionDisable,
	}})
	check(t, err)
	put(t, api, made.ID, "short")
	for deadline := time.Now().Add(patience); err == nil && time.Now().Before(deadline); {
		_, err = api.AccessSecretVersion(&secret.AccessSecretVersionRequest{SecretID: made.ID, Revision: "2"})
	}
	ended := fails[*scw.ResourceExpiredError](t, err)
	equal(t, "since when", time.Since(ended.ExpiredSince).Abs() < time.Hour, true)
}

func TestRefusals(t *testing.T) {
	api := client(t)
	_, err := api.CreateSecret(&secret.CreateSecretRequest{Name: "a/b"})
	wrong := fails[*scw.InvalidArgumentsError](t, err)
	equal(t, "what is wrong", wrong.Details[0].ArgumentName, "name")
	_, err = api.GetSecret(&secret.GetSecretRequest{SecretID: strangersKey})
	missing := fails[*scw.ResourceNotFoundError](t, err)
	equal(t, "what is missing", []string{missing.Resource, missing.ResourceID}, []string{"secret", strangersKey})

	accessKey := os.Getenv("SCW_ACCESS_KEY")
	_, err = client(t, scw.WithAuth(accessKey, strangersKey)).ListTags(&secret.ListTagsRequest{})
	denied := fails[*scw.DeniedAuthenticationError](t, err)
	equal(t, "why", []string{denied.Method, denied.Reason}, []string{"api_key", "not_found"})
	reader := client(t, scw.WithAuth(accessKey, os.Getenv("CONCLAVE_INTEROP_READER")))
	_, err = reader.CreateSecret(&secret.CreateSecretRequest{Name: "never"})
	refused := fails[*scw.PermissionsDeniedError](t, err)
	equal(t, "that it says what", refused.Details[0].Resource != "" && refused.Details[0].Action != "", true)
}

func put(t *testing.T, api *secret.API, id, value string) *secret.SecretVersion {
	t.Helper()
	made, err := api.CreateSecretVersion(&secret.CreateSecretVersionRequest{SecretID: id, Data: []byte(value)})
	check(t, err)
	return made
}

func access(t *testing.T, api *secret.API, id, revision string) string {
	t.Helper()
	got, err := api.AccessSecretVersion(&secret.AccessSecretVersionRequest{SecretID: id, Revision: revision})
	check(t, err)
	return string(bytes.Clone(got.Data))
}

func names(listed *secret.ListSecretsResponse) []string {
	all := []string{}
	for _, one := range listed.Secrets {
		all = append(all, one.Name)
	}
	return all
}

// fails wants an error of this type.
func fails[E error](t *testing.T, err error) E {
	t.Helper()
	var wanted E
	if !errors.As(err, &wanted) {
		t.Fatalf("%T was expected, not %T: %v", wanted, err, err)
	}
	return wanted
}

func equal(t *testing.T, what string, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s: %+v, not %+v", what, got, want)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
