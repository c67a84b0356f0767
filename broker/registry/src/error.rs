//! The errors of Confluent's REST API.

use logd_coordinator::CoordinatorError;

pub type Result<T, E = ApiError> = std::result::Result<T, E>;

/// The first three digits of a code are its HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    BadRequest = 400,
    Unauthenticated = 401,
    NoRoute = 404,
    MethodNotAllowed = 405,
    UnsupportedMediaType = 415,
    Forbidden = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoSubjectConfig = 40408,
    NoSubjectMode = 40409,
    Incompatible = 40901,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidCompatibility = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    StillReferenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    Store = 50001,
    /// A change may have taken effect.
    Timeout = 50002,
    NoLeader = 50004,
    AwaitsAdoption = 50301,
    Unavailable = 50302,
}

impl ErrorCode {
    pub fn with(self, message: impl Into<String>) -> ApiError {
        ApiError {
            code: self as u32,
            message: message.into(),
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ApiError {
    #[prost(uint32, tag = "1")]
    pub code: u32,
    #[prost(string, tag = "2")]
    pub message: String,
}

impl ApiError {
    pub fn is(&self, code: ErrorCode) -> bool {
        self.code == code as u32
    }

    pub fn status(&self) -> u16 {
        (if self.code < 1_000 {
            self.code
        } else {
            self.code / 100
        }) as u16
    }

    pub fn subject_not_found(subject: &str) -> Self {
        ErrorCode::SubjectNotFound.with(format!("Subject '{subject}' not found."))
    }

    pub fn version_not_found(version: i32) -> Self {
        ErrorCode::VersionNotFound.with(format!("Version {version} not found."))
    }

    pub fn invalid_schema(why: &str) -> Self {
        ErrorCode::InvalidSchema.with(format!("Invalid schema: {why}"))
    }
}

impl From<CoordinatorError> for ApiError {
    fn from(error: CoordinatorError) -> Self {
        let code = match error {
            CoordinatorError::NoTopic | CoordinatorError::NotCoordinator => {
                return ErrorCode::NoLeader.with(
                    "_schemas has no leader, or its leader was built without the registry; see `logctl cluster health`",
                );
            }
            CoordinatorError::OutcomeUnknown => ErrorCode::Timeout,
            CoordinatorError::CorruptLog => ErrorCode::Store,
            CoordinatorError::TooLarge => ErrorCode::TooLarge,
            CoordinatorError::Loading
            | CoordinatorError::Overloaded
            | CoordinatorError::Unsupported => ErrorCode::Unavailable,
        };
        code.with(format!("_schemas: {error}"))
    }
}
