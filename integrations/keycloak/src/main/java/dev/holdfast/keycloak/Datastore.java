package dev.holdfast.keycloak;

import java.io.InputStream;
import org.keycloak.models.KeycloakSession;
import org.keycloak.models.ModelException;
import org.keycloak.models.RealmModel;
import org.keycloak.models.UserProvider;
import org.keycloak.models.UserSessionProvider;
import org.keycloak.partialimport.PartialImportResults;
import org.keycloak.storage.DatastoreProvider;
import org.keycloak.storage.ExportImportManager;
import org.keycloak.storage.datastore.DefaultDatastoreProvider;
import org.keycloak.storage.datastore.DefaultDatastoreProviderFactory;
import org.keycloak.storage.datastore.DefaultExportImportManager;

/** Keycloak's own datastore, with {@link Users} and {@link StampedSessions}. */
public final class Datastore extends DefaultDatastoreProviderFactory {
  @Override
  public DatastoreProvider create(KeycloakSession session) {
    return new DefaultDatastoreProvider(this, session) {
      private final Users users = new Users(session);
      private UserSessionProvider sessions;

      @Override
      public UserProvider userStorageManager() {
        return users;
      }

      @Override
      public UserSessionProvider userSessions() {
        if (sessions == null) {
          sessions = StampedSessions.around(session, super.userSessions());
        }
        return sessions;
      }

      @Override
      public ExportImportManager getExportImportManager() {
        return new DefaultExportImportManager(session) {
          @Override
          public PartialImportResults partialImportRealm(RealmModel realm, InputStream body) {
            session.setAttribute(Users.IMPORTING, true);
            return super.partialImportRealm(realm, body);
          }
        };
      }
    };
  }

  @Override
  public int order() {
    return super.order() + 1;
  }

  /** Without this datastore, a deletion would remove second factors, and doubles would log in. */
  static void require(KeycloakSession session) {
    if (!(session.getKeycloakSessionFactory().getProviderFactory(DatastoreProvider.class)
        instanceof Datastore)) {
      throw new ModelException(
          "Holdfast cannot work with an extension that replaces the datastore");
    }
  }
}
