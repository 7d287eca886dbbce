package client

import (
	"cmp"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"strings"
	"testing"
	"uuid"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	v1 "holdfast.example/client/holdfastv1"
)

const (
	realm = "realms/recipe"
	email = "lena@example.org"
)

// must returns the value, or ends the test.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func requestID() string {
	return uuid.NewV7().String()
}

// startNode runs a node whose realm has the collection "codes", and finds no unverified address.
func startNode(t *testing.T) *grpc.ClientConn {
	node := exec.Command(cmp.Or(os.Getenv("HOLDFAST_BIN"), "holdfast"), "test-node")
	input, output := must(node.StdinPipe()), must(node.StdoutPipe())
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		// The node ends with its input, and deletes its data.
		input.Close()
		node.Wait()
	})
	var ready struct {
		Endpoint string `json:"endpoint"`
		Admin    string `json:"admin_endpoint"`
	}
	if err := json.NewDecoder(output).Decode(&ready); err != nil {
		t.Fatal(err)
	}
	connect := func(address string) *grpc.ClientConn {
		plain := grpc.WithTransportCredentials(insecure.NewCredentials())
		channel := must(grpc.NewClient(address, plain, grpc.WithNoProxy(),
			grpc.WithDefaultServiceConfig(ServiceConfig)))
		t.Cleanup(func() { channel.Close() })
		return channel
	}
	codes := &v1.Collection{
		Owner:      v1.CollectionOwner_COLLECTION_OWNER_REALM,
		DefaultTtl: &durationpb.Duration{Seconds: 900},
	}
	must(v1.NewRealmServiceClient(connect(ready.Admin)).CreateRealm(t.Context(), &v1.CreateRealmRequest{
		Realm: &v1.Realm{Name: realm, Config: &v1.RealmConfig{
			Collections: map[string]*v1.Collection{"codes": codes},
			Unverified:  v1.UnverifiedPolicy_UNVERIFIED_POLICY_HOLD_ONLY,
		}},
		UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"config.collections", "config.unverified"}},
	}))
	return connect(ready.Endpoint)
}

// signUp follows the recipe "A sign-up with a code", and returns the account's name.
func signUp(ctx context.Context, channel *grpc.ClientConn, hash string) string {
	items, nobody := v1.NewItemServiceClient(channel), realm+"/accounts/-"
	key, code := "code/"+email, `"481516"`
	must(items.PutItem(ctx, &v1.PutItemRequest{
		Name:      nobody + "/collections/codes/items/" + key,
		Value:     &v1.PutItemRequest_Json{Json: code},
		RequestId: requestID(),
	}))
	useCode := &v1.TransactionPart{
		Name: nobody,
		Conditions: []*v1.ItemCondition{
			{Collection: "codes", Key: key, Expected: &v1.ItemCondition_Json{Json: code}},
		},
		Writes: []*v1.ItemWrite{{Collection: "codes", Key: key, Change: &v1.ItemWrite_Take{Take: true}}},
	}
	address := &v1.Identifier{
		Kind:  v1.IdentifierKind_IDENTIFIER_KIND_EMAIL,
		Value: email,
		Verification: &v1.Verification{
			State:  v1.VerificationState_VERIFICATION_STATE_VERIFIED,
			Method: "email_code",
		},
	}
	account := &v1.NewAccount{Account: &v1.Account{Identifiers: []*v1.Identifier{address}}}
	name := must(items.Transact(ctx, &v1.TransactRequest{
		Parent:    realm,
		Parts:     []*v1.TransactionPart{useCode, {NewAccount: account}},
		RequestId: requestID(),
	})).Account.Name
	password := &v1.Credential_PasswordHash{PasswordHash: &v1.PasswordHash{Hash: hash}}
	must(v1.NewCredentialServiceClient(channel).AddCredential(ctx, &v1.AddCredentialRequest{
		Name: name, Credential: &v1.Credential{Value: password}, RequestId: requestID(),
	}))
	return name
}

func logIn(t *testing.T, channel *grpc.ClientConn, hash string) {
	credentials := v1.NewCredentialServiceClient(channel)
	record := must(credentials.GetLoginRecord(t.Context(), &v1.GetLoginRecordRequest{
		Parent:          realm,
		Identifier:      "Lena@Example.org",
		CredentialKinds: []v1.CredentialKind{v1.CredentialKind_CREDENTIAL_KIND_PASSWORD_HASH},
	}))
	stored := record.Credentials[0]
	used := &v1.PasswordUse{CredentialId: stored.CredentialId, Etag: stored.Etag}
	login := must(credentials.RecordLogin(t.Context(), &v1.RecordLoginRequest{
		Name:      record.Name,
		Result:    v1.LoginResult_LOGIN_RESULT_SUCCESS,
		Method:    "password",
		Used:      &v1.RecordLoginRequest_Password{Password: used},
		RequestId: requestID(),
	}))
	if stored.GetPasswordHash().Hash != hash || login.State != v1.AccountState_ACCOUNT_STATE_ACTIVE {
		t.Fatalf("cannot log in: %v", record)
	}
}

func TestASignUpWithACodeEndsWithALoginAndAReset(t *testing.T) {
	channel, ctx := startNode(t), t.Context()
	old := "$pbkdf2-sha256$i=1000$c2FsdA$c3RhbmQtaW4gZm9yIGEgaGFzaA"
	name := signUp(ctx, channel, old)
	logIn(t, channel, old)

	identifiers, reset := v1.NewIdentifierServiceClient(channel), v1.CodePurpose_CODE_PURPOSE_SET_PASSWORD
	link := must(identifiers.CreateVerificationCode(ctx, &v1.CreateVerificationCodeRequest{
		Name:       name,
		Identifier: &v1.IdentifierReference{Kind: v1.IdentifierKind_IDENTIFIER_KIND_EMAIL, Value: email},
		Method:     "email_link",
		Purpose:    reset,
		RequestId:  requestID(),
	}))
	fresh := &v1.PasswordHash{Hash: strings.Replace(old, "1000", "2000", 1)}
	must(identifiers.RedeemVerificationCode(ctx, &v1.RedeemVerificationCodeRequest{
		Name: name, Code: link.Code, Purpose: reset, PasswordHash: fresh, RequestId: requestID(),
	}))
	logIn(t, channel, fresh.Hash)
}
