//! The settings that name a Java class, with the classes of Kafka whose behaviour is built in.

use crate::{Result, Settings};

pub(super) struct ClassSetting {
    name: &'static str,
    built_in: &'static [&'static str],
}

pub(super) const LOGIN: ClassSetting = ClassSetting {
    name: "sasl.login.class",
    built_in: &["DefaultLogin", "KerberosLogin", "OAuthBearerRefreshingLogin"],
};

pub(super) const SERVER_HANDLER: ClassSetting = ClassSetting {
    name: "sasl.server.callback.handler.class",
    built_in: &[
        "PlainServerCallbackHandler",
        "ScramServerCallbackHandler",
        "SaslServerCallbackHandler",
        "OAuthBearerValidatorCallbackHandler",
        "OAuthBearerUnsecuredValidatorCallbackHandler",
    ],
};

pub(super) const CLIENT_HANDLER: ClassSetting = ClassSetting {
    name: "sasl.client.callback.handler.class",
    built_in: &[
        "SaslClientCallbackHandler",
        "KerberosClientCallbackHandler",
        "OAuthBearerSaslClientCallbackHandler",
    ],
};

pub(super) const LOGIN_HANDLER: ClassSetting = ClassSetting {
    name: "sasl.login.callback.handler.class",
    built_in: &["OAuthBearerLoginCallbackHandler", "OAuthBearerUnsecuredLoginCallbackHandler"],
};

pub(super) const JWT_RETRIEVER: ClassSetting = ClassSetting {
    name: "sasl.oauthbearer.jwt.retriever.class",
    built_in: &["DefaultJwtRetriever", "ClientCredentialsJwtRetriever", "FileJwtRetriever"],
};

pub(super) const JWT_VALIDATOR: ClassSetting = ClassSetting {
    name: "sasl.oauthbearer.jwt.validator.class",
    built_in: &["DefaultJwtValidator", "BrokerJwtValidator"],
};

impl ClassSetting {
    pub(super) fn check(&self, settings: &Settings) -> Result<()> {
        settings.class(self.name, self.built_in).map(drop)
    }
}
